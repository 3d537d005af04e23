// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// PromQL's vector matching. The rules follow VectorBinop in Prometheus's promql/engine.go.
import { label } from '../format';
import type { Labels } from '../types';
import type { Binary, Matching } from './ast';

/** A match group: the series on both sides that have the same matching labels. */
export interface Group {
  key: string; // The matching labels, formatted as a selector.
  left: Labels[];
  right: Labels[];
}

/**
 * Series that make the operator fail: duplicates on one side of a match group, or series that get
 * the same labels in the result. In the last case, key holds the labels of the result.
 */
export interface Conflict extends Group {
  kind: Side | 'result';
}

export interface Matches {
  pairs: Group[];
  onlyLeft: Group[];
  onlyRight: Group[];
  conflicts: Conflict[];
}

type Side = 'left' | 'right';

const metadataLabels = ['__name__', '__type__', '__unit__'];
const arithmeticOperators = ['+', '-', '*', '/', '%', '^', 'atan2'];

/** Matches the series of the two operands of a binary operator. */
export function match(node: Binary, left: Labels[], right: Labels[]): Matches {
  const m = node.matching!;
  const isMatching = (name: string) => isSelected(m, name) && (m.on || !metadataLabels.includes(name));
  const byKey = new Map<string, Group>();
  for (const metric of left) groupOf(byKey, pick(metric, isMatching)).left.push(metric);
  for (const metric of right) groupOf(byKey, pick(metric, isMatching)).right.push(metric);
  const groups = [...byKey.values()];

  const hasFill = m.fillValues.lhs !== null || m.fillValues.rhs !== null;
  const canFail = m.card !== 'many-to-many' && (hasFill || (left.length > 0 && right.length > 0));
  return {
    conflicts: canFail ? conflicts(node, groups) : [],
    pairs: groups.filter((g) => g.left.length && g.right.length),
    onlyLeft: groups.filter((g) => !g.right.length),
    onlyRight: groups.filter((g) => !g.left.length),
  };
}

function conflicts(node: Binary, groups: Group[]): Conflict[] {
  const m = node.matching!;
  const [many, one]: Side[] = m.card === 'one-to-many' ? ['right', 'left'] : ['left', 'right'];
  const isOneFilled = (one === 'right' ? m.fillValues.rhs : m.fillValues.lhs) !== null;
  const found: Conflict[] = [];
  const report = (kind: Side, g: Group) => found.push({ kind, key: g.key, left: [], right: [], [kind]: g[kind] });
  const results = new Map<string, Group>();
  for (const g of groups) {
    // Duplicates on the "one" side are an error even if nothing matches them.
    if (g[one].length > 1) report(one, g);
    if (!g[one].length && !isOneFilled) continue;
    if (m.card === 'one-to-one' && g[many].length > 1) report(many, g);
    else for (const metric of g[many]) groupOf(results, resultLabels(node, metric, g[one][0] ?? {}))[many].push(metric);
  }
  const duplicates = [...results.values()].filter((g) => g[many].length > 1);
  return [...found, ...duplicates.map((g) => ({ ...g, kind: 'result' as const }))];
}

/** Returns the labels of the result of a pair of series. */
function resultLabels(node: Binary, many: Labels, one: Labels): Labels {
  const m = node.matching!;
  const dropsMetadata = node.bool || arithmeticOperators.includes(node.op);
  const kept = pick(many, (name) => {
    if (m.include.includes(name) || (dropsMetadata && metadataLabels.includes(name))) return false;
    return m.card !== 'one-to-one' || isSelected(m, name);
  });
  return { ...kept, ...pick(one, (name) => m.include.includes(name)) };
}

/** Reports whether on() lists a label, or ignoring() does not. */
const isSelected = (m: Matching, name: string) => m.labels.includes(name) === m.on;

const pick = (metric: Labels, keep: (name: string) => boolean): Labels => Object.fromEntries(Object.entries(metric).filter(([name]) => keep(name)));

/** Returns the group of a label set, and adds the group if it is missing. */
function groupOf(groups: Map<string, Group>, labels: Labels): Group {
  const names = Object.keys(labels).sort();
  const key = `{${names.map((name) => label(name, labels[name])).join(', ')}}`;
  if (!groups.has(key)) groups.set(key, { key, left: [], right: [] });
  return groups.get(key)!;
}
