// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Lists the samples of an instant or range result, for the table and for exports.
import type { Histogram, InstantSeries, QueryData } from '../types';
import { bucketInterval, compareValues, parseBuckets, parseValue, type ParsedBucket } from '../value';
import type { Cell } from './csv';

/** Returns the floats and histograms of a series, oldest first. A series can have both. */
export function samples(s: InstantSeries): [time: number, value: string | Histogram][] {
  const floats = s.values ?? (s.value ? [s.value] : []);
  const histograms = s.histograms ?? (s.histogram ? [s.histogram] : []);
  return [...floats, ...histograms].sort(([a], [b]) => a - b);
}

/** Returns the intervals of all buckets in a result, in ascending order. */
function bucketIntervals(result: InstantSeries[]): string[] {
  const buckets = new Map<string, ParsedBucket>();
  for (const [, value] of result.flatMap(samples)) {
    if (typeof value === 'string') continue;
    for (const b of parseBuckets(value)) buckets.set(bucketInterval(b), b);
  }
  return [...buckets].sort(([, a], [, b]) => compareValues(a.upper, b.upper) || compareValues(a.lower, b.lower)).map(([interval]) => interval);
}

const timestamp = (seconds: number) => new Date(Math.round(seconds * 1000)).toISOString();

/** Returns a header and the rows of an instant query's result, which can be of any type. */
export function resultRows({ resultType, result }: QueryData): Iterable<Cell[]> {
  if (resultType === 'vector' || resultType === 'matrix') return sampleRows(result);
  const [time, value] = result as [number, string];
  return [['timestamp', 'value'], [timestamp(time), resultType === 'scalar' ? parseValue(value) : value]];
}

/**
 * Yields a header and one row per sample: the labels, the timestamp and the value. If the result has
 * histograms, their count, their sum and one column per bucket follow.
 */
export function* sampleRows(result: InstantSeries[]): Generator<Cell[]> {
  const labelNames = [...new Set(result.flatMap((s) => Object.keys(s.metric)))].sort();
  const intervals = bucketIntervals(result);
  const hasHistograms = result.some((s) => s.histogram || s.histograms);
  const histogramColumns = hasHistograms ? ['count', 'sum', ...intervals.map((interval) => `bucket ${interval}`)] : [];
  yield [...labelNames, 'timestamp', 'value', ...histogramColumns];

  const valueCells = (value: string | Histogram): Cell[] => {
    if (typeof value === 'string') return [parseValue(value), ...histogramColumns.map(() => '')];
    const counts = new Map(parseBuckets(value).map((b) => [bucketInterval(b), b.count]));
    return ['', parseValue(value.count), parseValue(value.sum), ...intervals.map((interval) => counts.get(interval) ?? '')];
  };
  for (const s of result) {
    const labels = labelNames.map((name) => (Object.hasOwn(s.metric, name) ? s.metric[name] : ''));
    for (const [time, value] of samples(s)) yield [...labels, timestamp(time), ...valueCells(value)];
  }
}
