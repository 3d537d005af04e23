// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The subexpressions of a query, and the cost or the error of each.
import { useEffect, useState } from 'preact/hooks';
import { call, isAbort, message } from '../api';
import type { InstantSeries, QueryData } from '../types';
import { children, serialize, valueType, type Node } from './ast';

export interface Row {
  node: Node;
  depth: number;
  expr: string;
}

/** Lists the subexpressions in pre-order. Parentheses do not get a row of their own. */
export function flatten(node: Node, depth = 0): Row[] {
  if (node.type === 'parenExpr') return flatten(node.expr, depth);
  return [{ node, depth, expr: serialize(node) }, ...children(node).flatMap((c) => flatten(c, depth + 1))];
}

export interface Cost {
  series?: number;
  value?: string;
  seconds?: number;
  error?: string;
  node?: string;
  local?: boolean;
}

/**
 * Returns a query that counts the series of a subexpression without fetching them. A scalar is
 * queried as it is. Returns null for literals, which need no query.
 */
export function countQuery({ node, expr }: Row): string | null {
  switch (valueType(node)) {
    case 'vector':
      return `count(${expr})`;
    case 'matrix': {
      // Other functions drop the metric name, and then fail on series that differ only in it.
      // last_over_time accepts neither "anchored" nor "smoothed".
      const range = node.type === 'matrixSelector' ? { ...node, anchored: false, smoothed: false } : node;
      return `count(last_over_time(${serialize(range)}))`;
    }
    case 'scalar':
      return node.type === 'numberLiteral' ? null : expr;
    default:
      return null;
  }
}

/** Measures the series count and evaluation time of each row, with three queries at a time. */
export function useCosts(rows: Row[] | undefined, time: number): Cost[] {
  const [costs, setCosts] = useState<Cost[]>([]);
  useEffect(() => {
    setCosts([]);
    if (!rows) return;
    const ctl = new AbortController();
    let next = 0;
    const work = async () => {
      while (next < rows.length) {
        const i = next++;
        const query = countQuery(rows[i]);
        if (query === null) continue;
        const cost: Cost = {};
        try {
          const { data, node, local } = await call<QueryData>('/query', { query, time: time / 1000, stats: 'true' }, { method: 'POST', signal: ctl.signal });
          cost.node = node;
          cost.local = local;
          cost.seconds = data.stats?.timings.evalTotalTime;
          if (data.resultType === 'vector') cost.series = Number((data.result as InstantSeries[])[0]?.value?.[1] ?? 0);
          else cost.value = String(data.result[1]);
        } catch (e) {
          if (isAbort(e)) return;
          cost.error = message(e);
        }
        setCosts((all) => Object.assign([...all], { [i]: cost }));
      }
    };
    for (let i = 0; i < 3; i++) void work();
    return () => ctl.abort();
  }, [rows, time]);
  return costs;
}

/** Returns the index of the first row that fails although its operands do not, or -1. */
export function causeOfFailure(rows: Row[], costs: Cost[]): number {
  let cause = -1;
  for (const [i, row] of rows.entries()) {
    const isOutsideCause = cause >= 0 && row.depth <= rows[cause].depth;
    if (isOutsideCause) break;
    if (costs[i]?.error) cause = i;
  }
  return cause;
}
