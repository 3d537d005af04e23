// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The PromQL syntax tree that /api/v1/parse_query returns, and functions to format it.
import { duration, isPlainName, labelName, previewLabel, quote } from '../format';

type ValueType = 'vector' | 'scalar' | 'matrix' | 'string' | 'none';

interface DurationNode {
  type: 'durationExpr' | 'numberLiteral';
  val?: string;
  duration?: boolean;
  op?: string;
  lhs?: DurationNode | null;
  rhs?: DurationNode | null;
  wrapped?: boolean;
}

interface TimeModifiers {
  offset: number;
  offsetExpr: DurationNode | null;
  timestamp: number | null;
  startOrEnd: string | null;
}

export interface Matcher {
  name: string;
  type: '=' | '!=' | '=~' | '!~';
  value: string;
}

export interface Selector extends TimeModifiers {
  type: 'vectorSelector' | 'matrixSelector';
  name: string;
  matchers: Matcher[];
  anchored: boolean;
  smoothed: boolean;
  range?: number;
  rangeExpr?: DurationNode | null;
}

export interface Matching {
  card: 'one-to-one' | 'many-to-one' | 'one-to-many' | 'many-to-many';
  labels: string[];
  on: boolean;
  include: string[];
  fillValues: { lhs: number | null; rhs: number | null };
}

export interface Binary {
  type: 'binaryExpr';
  op: string;
  lhs: Node;
  rhs: Node;
  matching: Matching | null;
  bool: boolean;
}

export type Node =
  | Selector
  | Binary
  | { type: 'aggregation'; op: string; expr: Node; param: Node | null; grouping: string[]; without: boolean }
  | { type: 'call'; func: { name: string; returnType: ValueType }; args: Node[] }
  | ({ type: 'subquery'; expr: Node; range: number; rangeExpr: DurationNode | null; step: number; stepExpr: DurationNode | null } & TimeModifiers)
  | { type: 'numberLiteral' | 'stringLiteral'; val: string }
  | { type: 'parenExpr'; expr: Node }
  | { type: 'unaryExpr'; op: string; expr: Node };

export function children(n: Node): Node[] {
  switch (n.type) {
    case 'aggregation':
      return n.param ? [n.param, n.expr] : [n.expr];
    case 'binaryExpr':
      return [n.lhs, n.rhs];
    case 'call':
      return n.args;
    case 'subquery':
    case 'parenExpr':
    case 'unaryExpr':
      return [n.expr];
    default:
      return [];
  }
}

export function valueType(n: Node): ValueType {
  switch (n.type) {
    case 'matrixSelector':
    case 'subquery':
      return 'matrix';
    case 'numberLiteral':
      return 'scalar';
    case 'stringLiteral':
      return 'string';
    case 'call':
      return n.func.returnType;
    case 'parenExpr':
    case 'unaryExpr':
      return valueType(n.expr);
    case 'binaryExpr':
      return valueType(n.lhs) === 'scalar' && valueType(n.rhs) === 'scalar' ? 'scalar' : 'vector';
    default:
      return 'vector';
  }
}

const list = (names: string[]) => `(${names.map(labelName).join(', ')})`;

function span(ms: number, expr?: DurationNode | null): string {
  return expr ? durationText(expr) : duration(ms);
}

function durationText(n: DurationNode): string {
  if (n.type === 'numberLiteral') return n.duration ? duration(Number(n.val) * 1000) : n.val!;
  const args = [n.lhs, n.rhs].filter((a) => !!a).map(durationText);
  if (/^[a-z]/.test(n.op!)) return `${n.op}(${args.join(', ')})`;
  const text = n.lhs ? args.join(` ${n.op} `) : n.op + args[0];
  return n.wrapped ? `(${text})` : text;
}

function timeModifiers(n: TimeModifiers): string {
  const at = n.timestamp !== null ? ` @ ${n.timestamp / 1000}` : n.startOrEnd ? ` @ ${n.startOrEnd}()` : '';
  return at + (n.offset || n.offsetExpr ? ` offset ${span(n.offset, n.offsetExpr)}` : '');
}

function selector(n: Selector): string {
  const plain = isPlainName(n.name);
  const matchers = n.matchers
    .filter((m) => !(m.name === '__name__' && m.type === '=' && m.value === n.name))
    .map((m) => `${labelName(m.name)}${m.type}${quote(m.value)}`);
  if (n.name && !plain) matchers.unshift(quote(n.name));
  const labels = matchers.length || !plain ? `{${matchers.join(', ')}}` : '';
  const range = n.type === 'matrixSelector' ? `[${span(n.range!, n.rangeExpr)}]` : '';
  return (plain ? n.name : '') + labels + range + (n.anchored ? ' anchored' : n.smoothed ? ' smoothed' : '') + timeModifiers(n);
}

/**
 * Formats the vector matching modifiers of a binary operator: on, ignoring, group_left and so on.
 */
export function matchingText(m: Matching | null): string {
  if (!m) return '';
  const grouped = m.card === 'many-to-one' ? 'left' : m.card === 'one-to-many' ? 'right' : '';
  let text = m.on || m.labels.length || grouped ? ` ${m.on ? 'on' : 'ignoring'} ${list(m.labels)}` : '';
  if (grouped) text += ` group_${grouped} ${list(m.include)}`;
  const { lhs, rhs } = m.fillValues ?? { lhs: null, rhs: null };
  if (lhs !== null && lhs === rhs) return `${text} fill (${lhs})`;
  if (lhs !== null) text += ` fill_left (${lhs})`;
  if (rhs !== null) text += ` fill_right (${rhs})`;
  return text;
}

/** Formats a node without its children, for one row of the tree view. */
export function head(n: Node): string {
  switch (n.type) {
    case 'aggregation':
      return n.op + (n.without ? ` without ${list(n.grouping)}` : n.grouping.length ? ` by ${list(n.grouping)}` : '');
    case 'binaryExpr':
      return n.op + (n.bool ? ' bool' : '') + matchingText(n.matching);
    case 'call':
      return `${n.func.name}()`;
    case 'subquery':
      return `[${span(n.range, n.rangeExpr)}:${n.step || n.stepExpr ? span(n.step, n.stepExpr) : ''}]${timeModifiers(n)}`;
    case 'unaryExpr':
      return n.op;
    case 'parenExpr':
      return '()';
    case 'stringLiteral':
      return quote(n.val);
    case 'numberLiteral':
      return n.val;
    default:
      return selector(n);
  }
}

/** Formats a node and its children as PromQL. */
export function serialize(n: Node): string {
  switch (n.type) {
    case 'aggregation':
      return `${head(n)} (${children(n).map(serialize).join(', ')})`;
    case 'binaryExpr':
      return `${serialize(n.lhs)} ${head(n)} ${serialize(n.rhs)}`;
    case 'call':
      return `${n.func.name}(${n.args.map(serialize).join(', ')})`;
    case 'subquery':
      return serialize(n.expr) + head(n);
    case 'parenExpr':
      return `(${serialize(n.expr)})`;
    case 'unaryExpr':
      return n.op + serialize(n.expr);
    default:
      return head(n);
  }
}

/** Returns a copy of an expression that does not count as a use of its metrics. */
export function preview(n: Node): Node {
  const copy = structuredClone(n);
  const mark = (node: Node) => {
    if ('matchers' in node) node.matchers.push({ name: previewLabel, type: '=', value: '' });
    // Another matcher in the second argument of info would change the labels that it adds.
    if (node.type === 'call' && node.func.name === 'info') mark(node.args[0]);
    else children(node).forEach(mark);
  };
  mark(copy);
  return copy;
}
