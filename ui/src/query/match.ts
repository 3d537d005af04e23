// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { label } from '../format';
import type { InstantSeries, Labels } from '../types';
import type { Matching } from './ast';

/** A match group: the series on both sides that have the same matching labels. */
export interface Group {
  key: string; // The matching labels, formatted as a selector.
  left: Labels[];
  right: Labels[];
}

export interface Matches {
  pairs: Group[];
  onlyLeft: Group[];
  onlyRight: Group[];
  conflicts: Group[]; // Groups with more series on one side than the cardinality allows.
}

/** Performs PromQL vector matching on the two operands of a binary operator. */
export function match(m: Matching, left: InstantSeries[], right: InstantSeries[]): Matches {
  const groups = new Map<string, Group>();
  const put = (series: InstantSeries[], side: 'left' | 'right') => {
    for (const { metric } of series) {
      const labels = Object.entries(metric)
        .filter(([name]) => (m.on ? m.labels.includes(name) : name !== '__name__' && !m.labels.includes(name)))
        .sort(([a], [b]) => (a < b ? -1 : 1));
      const key = `{${labels.map(([k, v]) => label(k, v)).join(', ')}}`;
      const g = groups.get(key) ?? { key, left: [], right: [] };
      g[side].push(metric);
      groups.set(key, g);
    }
  };
  put(left, 'left');
  put(right, 'right');
  const all = [...groups.values()];
  const many = m.card === 'many-to-many';
  const conflict = (g: Group) =>
    !many && g.left.length > 0 && g.right.length > 0 && ((g.left.length > 1 && m.card !== 'many-to-one') || (g.right.length > 1 && m.card !== 'one-to-many'));
  return {
    conflicts: all.filter(conflict),
    pairs: all.filter((g) => g.left.length && g.right.length && !conflict(g)),
    onlyLeft: all.filter((g) => !g.right.length),
    onlyRight: all.filter((g) => !g.left.length),
  };
}
