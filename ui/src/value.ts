// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Parses, compares and formats sample values. The API sends them as strings, because JSON has
// neither NaN nor infinities.
import type { Histogram } from './types';

/** Parses a sample value or a bucket boundary. Returns NaN if the text is not a number. */
export function parseValue(text: string): number {
  const n = Number(text);
  if (!isNaN(n)) return text.trim() ? n : NaN;
  if (!/^[+-]?inf(inity)?$/i.test(text)) return NaN;
  return text[0] === '-' ? -Infinity : Infinity;
}

/** Orders two values for a sort. As in PromQL's sort(), NaN is last in both directions. */
export function compareValues(a: number, b: number, descending = false): number {
  if (isNaN(a) || isNaN(b)) return Number(isNaN(a)) - Number(isNaN(b));
  if (a === b) return 0;
  const ascending = a < b ? -1 : 1;
  return descending ? -ascending : ascending;
}

/** Formats a value with all of its digits, and infinities as Prometheus writes them. */
export function exactValue(v: number): string {
  if (v === Infinity) return '+Inf';
  return v === -Infinity ? '-Inf' : String(v);
}

const prefixes = [[1e15, 'P'], [1e12, 'T'], [1e9, 'G'], [1e6, 'M'], [1e3, 'k'], [1, '']] as const;

const round = (v: number, digits: number) => Number(v.toPrecision(digits));

/** Formats a value for a narrow space, with an SI prefix or an exponent: 1500000 becomes "1.5M". */
export function shortValue(v: number, digits = 4): string {
  if (v === 0 || !isFinite(v)) return exactValue(v);
  // The prefix is chosen after rounding, so that 999999 becomes "1M" and not "1000k".
  const size = Math.abs(round(v, digits));
  if (size >= 1e18 || size < 1e-6) return v.toExponential(digits - 1).replace(/\.?0*e/, 'e');
  if (size < 1e-3) return `${round(v * 1e6, digits)}µ`;
  const [unit, prefix] = prefixes.find(([unit]) => size >= unit) ?? [1, ''];
  return round(v / unit, digits) + prefix;
}

/** Formats sorted values like shortValue, with enough digits to tell each from its neighbors. */
export function axisLabels(values: number[]): string[] {
  return values.map((v, i) => {
    const gap = Math.min(v - (values[i - 1] ?? -Infinity), (values[i + 1] ?? Infinity) - v);
    let digits = 4;
    while (digits < 15 && Math.abs(round(v, digits) - v) > gap / 100) digits++;
    return shortValue(v, digits);
  });
}

/**
 * A bucket of a histogram. The outermost buckets can have an infinite boundary, a zero bucket can
 * have no width, and the count is negative in some results, such as a difference of histograms.
 */
export interface ParsedBucket {
  lower: number;
  upper: number;
  count: number;
  brackets: string; // Which boundaries belong to the bucket, such as "(]".
}

const brackets = ['(]', '[)', '()', '[]'];

/** Returns the buckets of a native histogram in ascending order. The API omits empty buckets. */
export function parseBuckets(h: Histogram): ParsedBucket[] {
  return (h.buckets ?? []).map(([boundaries, lower, upper, count]) => ({
    lower: parseValue(lower),
    upper: parseValue(upper),
    count: parseValue(count),
    brackets: brackets[boundaries],
  }));
}

/** Formats the boundaries of a bucket, such as "(0.5, +Inf]". */
export const bucketInterval = (b: ParsedBucket) => `${b.brackets[0]}${exactValue(b.lower)}, ${exactValue(b.upper)}${b.brackets[1]}`;
