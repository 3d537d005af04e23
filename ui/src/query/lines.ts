// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { label, metricName, selector } from '../format';
import { commonLabels } from '../components';
import type { Labels, RangeSeries } from '../types';
import { parseValue } from '../value';
import { indexOf, type Steps } from './steps';

/** One series of a range query, with a value or null for each step. */
export interface Line {
  id: string;
  metric: Labels;
  shown: Labels; // The labels that distinguish this series from the others.
  color: number;
  ys: (number | null)[];
  // Indexes of samples with a gap on both sides. They are drawn as points, because a line would not
  // show them.
  isolated: number[];
  last: number;
  // max and mean include infinite values. They skip NaN, unless the series has nothing else.
  max: number;
  mean: number;
}

/** Converts the result of a range query to lines. */
export function lines(series: RangeSeries[], steps: Steps): Line[] {
  const { length } = steps.times;
  const common = commonLabels(series.map((s) => s.metric));
  return series
    .filter((s) => s.values)
    .map((s, color) => {
      const ys = new Array<number | null>(length).fill(null);
      const numbers: number[] = [];
      let last = NaN;
      for (const [t, text] of s.values!) {
        const i = indexOf(steps, t);
        if (i < 0 || i >= length) continue;
        last = parseValue(text);
        if (!isNaN(last)) numbers.push(last);
        // NaN and infinite values are drawn as gaps.
        if (isFinite(last)) ys[i] = last;
      }
      const isolated: number[] = [];
      for (let i = 0; i < length; i++) {
        if (ys[i] !== null && (ys[i - 1] ?? null) === null && (ys[i + 1] ?? null) === null) isolated.push(i);
      }
      const shown = Object.fromEntries(Object.entries(s.metric).filter(([name]) => !Object.hasOwn(common, name)));
      return { id: selector(s.metric), metric: s.metric, shown, color, ys, isolated, last, ...summarize(numbers) };
    });
}

function summarize(numbers: number[]): { max: number; mean: number } {
  if (!numbers.length) return { max: NaN, mean: NaN };
  const max = numbers.reduce((a, b) => Math.max(a, b));
  const sum = numbers.reduce((a, b) => a + b);
  // Dividing first is less precise, but cannot overflow.
  const mean = isFinite(sum) ? sum / numbers.length : numbers.reduce((a, b) => a + b / numbers.length, 0);
  return { max, mean };
}

export const text = (labels: Labels) =>
  Object.entries(labels).map(([k, v]) => (k === '__name__' ? metricName(v) : label(k, v))).join(', ') || 'value';

const hues = [235, 50, 155, 335, 90, 290, 195, 20, 125, 262];

/**
 * Returns the color of series i. The first ten hues are fixed, and the others are spaced by the
 * golden angle.
 */
export function color(i: number, dark: boolean, alpha = 1): string {
  const hue = i < hues.length ? hues[i] : (i * 137.508) % 360;
  const light = (dark ? 0.77 : 0.55) + ((Math.floor(i / hues.length) % 3) - 1) * (i < hues.length ? 0 : 0.07);
  return `oklch(${light.toFixed(2)} ${dark ? 0.13 : 0.16} ${hue.toFixed(0)} / ${alpha})`;
}
