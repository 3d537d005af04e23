// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Fetches the data of a graph.
import { call, type APIResponse, type Params } from '../api';
import { serverNow } from '../clock';
import { selector } from '../format';
import { truncationWarning } from '../truncated';
import type { QueryData, RangeData, RangeSeries, Stats } from '../types';
import { gridOf, gridParams, lastTime, stepsOf, usesRange, type Steps } from './steps';

/** The maximum number of series in a graph. More would be slow to draw and impossible to read. */
const maxLines = 1000;

export interface GraphRequest {
  expr: string;
  end: number | null; // In Unix milliseconds. null means now.
  range: number; // In milliseconds.
  step: number; // In milliseconds.
  stats: boolean; // Whether to count the samples read, which bypasses the result cache.
}

export interface GraphData {
  result: RangeSeries[];
  steps: Steps;
  samplesRead?: number;
}

/**
 * Evaluates an expression at multiples of the step, and at the end of the range. The result cache
 * can reuse only steps that stay the same from one run to the next, but the last of those can be
 * hours old. So the point at the end comes from an instant query.
 */
export async function fetchGraph(r: GraphRequest, signal: AbortSignal): Promise<APIResponse<GraphData>> {
  const stats = r.stats ? 'true' : undefined;
  const post = <T>(path: string, params: Params) => call<T>(path, { ...params, stats, limit: maxLines }, { method: 'POST', signal });
  // If the expression must be evaluated in one piece, the instant query only reads the clock.
  const inOnePiece = usesRange(r.expr);
  const instant = await post<QueryData>('/query', { query: inOnePiece ? 'time()' : r.expr, time: r.end === null ? undefined : r.end / 1000 });
  const newest = asSeries(instant.data);
  const evaluatedAt = (newest[0]?.values ?? newest[0]?.histograms)?.[0][0];
  const end = Math.round(evaluatedAt === undefined ? (r.end ?? serverNow()) : evaluatedAt * 1000);

  const range = { end, range: r.range, step: r.step };
  const grid = gridOf(r.expr, range);
  const ranged = await post<RangeData>('/query_range', { query: r.expr, ...gridParams(grid) });

  const steps = stepsOf(grid, range);
  const samplesRead = r.stats ? (samplesOf(ranged.data) ?? 0) + (samplesOf(instant.data) ?? 0) : undefined;
  if (lastTime(grid) === end) return { ...ranged, data: { result: ranged.data.result, steps, samplesRead } };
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
