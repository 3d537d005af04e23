// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Fetches the data of a graph.
import { call, type APIResponse, type Params } from '../api';
import { serverNow } from '../clock';
import { selector } from '../format';
import { truncationWarning } from '../truncated';
import type { QueryData, RangeData, RangeSeries, Stats } from '../types';

/** The maximum number of series in a graph. More would be slow to draw and impossible to read. */
const maxLines = 1000;

/** Matches the functions whose value at one step depends on the query's range or step. */
const usesRange = /\b(start|end|range|step)\s*\(\s*\)/i;

export interface GraphRequest {
  expr: string;
  end: number | null; // In Unix milliseconds. null means now.
  range: number; // In milliseconds.
  step: number; // In milliseconds.
  stats: boolean; // Whether to count the samples read, which bypasses the result cache.
}

/** The times of a graph's points, in Unix seconds. The last interval can be shorter than step. */
export interface Steps {
  times: number[];
  step: number;
}

export interface GraphData {
  result: RangeSeries[];
  steps: Steps;
  samplesRead?: number;
}

/** Returns the index of the point at time t. */
export function indexOf({ times, step }: Steps, t: number): number {
  return t === times.at(-1) ? times.length - 1 : Math.round((t - times[0]) / step);
}

/**
 * Evaluates an expression at multiples of the step, and at the end of the range. The result cache
 * can reuse only steps that stay the same from one run to the next, but the last of those can be
 * hours old. So the point at the end comes from an instant query.
 */
export async function fetchGraph(r: GraphRequest, signal: AbortSignal): Promise<APIResponse<GraphData>> {
  const stats = r.stats ? 'true' : undefined;
  const post = <T>(path: string, params: Params) => call<T>(path, { ...params, stats, limit: maxLines }, { method: 'POST', signal });
  // Such an expression must be evaluated in one piece, so the instant query only reads the clock.
  const inOnePiece = usesRange.test(r.expr);
  const instant = await post<QueryData>('/query', { query: inOnePiece ? 'time()' : r.expr, time: r.end === null ? undefined : r.end / 1000 });
  const newest = asSeries(instant.data);
  const evaluatedAt = (newest[0]?.values ?? newest[0]?.histograms)?.[0][0];
  const end = Math.round(evaluatedAt === undefined ? (r.end ?? serverNow()) : evaluatedAt * 1000);

  const step = Math.max(Math.round(r.step), 1);
  const lastStep = inOnePiece ? end : Math.floor(end / step) * step;
  const intervals = Math.floor(r.range / step);
  const start = lastStep - intervals * step;
  const ranged = await post<RangeData>('/query_range', { query: r.expr, start: start / 1000, end: lastStep / 1000, step: step / 1000 });

  const times = Array.from({ length: intervals + 1 }, (_, i) => (start + i * step) / 1000);
  const steps = { times, step: step / 1000 };
  const samplesRead = r.stats ? (samplesOf(ranged.data) ?? 0) + (samplesOf(instant.data) ?? 0) : undefined;
  if (lastStep === end) return { ...ranged, data: { result: ranged.data.result, steps, samplesRead } };
  times.push(end / 1000);
  const result = append(ranged.data.result, newest);
  return {
    data: { result: result.slice(0, maxLines), steps, samplesRead },
    warnings: union(ranged.warnings, instant.warnings, result.length > maxLines ? [truncationWarning] : []),
    infos: union(ranged.infos, instant.infos),
    node: union([ranged.node], [instant.node]).join(' and '),
    local: ranged.local || instant.local,
  };
}

/** Returns the number of samples that a query has read, if its response has statistics. */
export const samplesOf = (data?: { stats?: Stats }) => data?.stats?.samples?.totalQueryableSamples;

const union = (...lists: string[][]) => [...new Set(lists.flat())];

/** Converts an instant result to series of one point. Other types cannot be graphed. */
function asSeries(data: QueryData): RangeSeries[] {
  if (data.resultType === 'scalar') return [{ metric: {}, values: [data.result] }];
  if (data.resultType !== 'vector') return [];
  return data.result.map((s) => ({ metric: s.metric, values: s.value && [s.value], histograms: s.histogram && [s.histogram] }));
}

/** Appends the newest points to their series. A series that began after the last step is added. */
function append(series: RangeSeries[], newest: RangeSeries[]): RangeSeries[] {
  const byLabels = new Map(series.map((s) => [selector(s.metric), s]));
  for (const { metric, values, histograms } of newest) {
    const id = selector(metric);
    const s = byLabels.get(id) ?? { metric };
    if (values) s.values = [...(s.values ?? []), ...values];
    if (histograms) s.histograms = [...(s.histograms ?? []), ...histograms];
    byLabels.set(id, s);
  }
  return [...byLabels.values()];
}
