// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { selector } from '../format';
import type { Labels, RangeSeries } from '../types';
import { compareValues, parseBuckets, parseValue, type ParsedBucket } from '../value';
import { indexOf, type Steps } from './steps';

/**
 * Observation counts by time and value. The rows are the intervals between all bucket boundaries
 * that occur in the data.
 */
export interface Heatmap {
  // Sorted. Row i spans bounds[i] to bounds[i+1]. The boundary of a bucket without width occurs
  // twice, so that the bucket has a row.
  bounds: number[];
  cells: HeatCell[];
  max: number; // The highest density, which scales the colors.
}

/** A bucket at the time step with index x. It covers the rows [from, to). */
interface HeatCell {
  x: number;
  from: number;
  to: number;
  count: number;
}

/** Returns the number of observations per row of a cell, without its sign. */
export const density = (c: HeatCell) => Math.abs(c.count) / (c.to - c.from);

/** Returns the color of a density that is the given share of the highest one. */
export function heatColor(share: number, dark: boolean): string {
  const level = Math.sqrt(Math.min(share, 1)); // The root keeps rare values visible.
  if (dark) return `oklch(${0.3 + 0.55 * level} ${0.05 + 0.1 * level} ${230 - 130 * level})`;
  return `oklch(${0.93 - 0.55 * level} ${0.04 + 0.1 * level} ${215 + 60 * level})`;
}

type TimedBucket = Omit<ParsedBucket, 'brackets'> & { x: number };

function heat(buckets: TimedBucket[]): Heatmap {
  const distinct = new Set(buckets.flatMap((b) => [b.lower, b.upper]));
  const repeated = new Set(buckets.filter((b) => b.lower === b.upper).map((b) => b.lower));
  const bounds = [...distinct, ...repeated].sort(compareValues);
  const lastIndex = new Map(bounds.map((bound, i) => [bound, i]));
  const cells = buckets
    .filter((b) => b.count !== 0 && !isNaN(b.count))
    .map(({ x, lower, upper, count }) => {
      const to = lastIndex.get(upper)!;
      if (lower === upper) return { x, from: to - 1, to, count };
      return { x, from: lastIndex.get(lower)!, to: repeated.has(upper) ? to - 1 : to, count };
    });
  const densities = cells.map(density).filter(isFinite);
  return { bounds, cells, max: densities.reduce((a, b) => Math.max(a, b), 0) };
}

function fromNative(s: RangeSeries, steps: Steps): Heatmap {
  return heat((s.histograms ?? []).flatMap(([t, h]) => parseBuckets(h).map((b) => ({ ...b, x: indexOf(steps, t) }))));
}

const upperBound = (s: RangeSeries) => parseValue(s.metric.le ?? '');

export const isClassic = (series: RangeSeries[]) => series.length > 1 && series.every((s) => s.values && !isNaN(upperBound(s)));

/** Groups classic histogram buckets into histograms by all labels except le. */
function classicGroups(series: RangeSeries[]): { metric: Labels; buckets: RangeSeries[] }[] {
  const groups = new Map<string, { metric: Labels; buckets: RangeSeries[] }>();
  for (const s of series) {
    const metric = { ...s.metric };
    delete metric.le;
    const key = JSON.stringify(Object.entries(metric).sort());
    const g = groups.get(key) ?? { metric, buckets: [] };
    g.buckets.push(s);
    groups.set(key, g);
  }
  return [...groups.values()];
}

function fromClassic(series: RangeSeries[], steps: Steps): Heatmap {
  const buckets: TimedBucket[] = [];
  // The previous bucket at each step. Buckets are cumulative, so its total is subtracted. It can
  // differ between steps, because a new version of an application can have other buckets.
  const previous = new Map<number, { upper: number; total: number }>();
  for (const s of series.toSorted((a, b) => compareValues(upperBound(a), upperBound(b)))) {
    const upper = upperBound(s);
    for (const [t, text] of s.values!) {
      const x = indexOf(steps, t);
      const total = parseValue(text);
      const below = previous.get(x) ?? { upper: -Infinity, total: 0 };
      buckets.push({ x, lower: below.upper, upper, count: Math.max(total - below.total, 0) });
      previous.set(x, { upper, total });
    }
  }
  return heat(buckets);
}

/** A histogram in a result. */
export interface HeatSource {
  id: string;
  series: RangeSeries[];
  heatmap(steps: Steps): Heatmap;
}

/** Lists the native histograms of a result, or its classic ones if it has no native ones. */
export function heatSources(result: RangeSeries[]): HeatSource[] {
  const native = result.filter((s) => s.histograms);
  if (native.length) return native.map((s) => ({ id: selector(s.metric), series: [s], heatmap: (steps) => fromNative(s, steps) }));
  return classicGroups(result).map((g) => ({ id: selector(g.metric), series: g.buckets, heatmap: (steps) => fromClassic(g.buckets, steps) }));
}
