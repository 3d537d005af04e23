// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Completes metric and label names that PromQL accepts only in quotes, such as http.server.duration.
// codemirror-promql neither recognizes such a name while it is typed, nor quotes it.
import { CompletionContext, insertCompletionText, type Completion, type CompletionResult } from '@codemirror/autocomplete';
import { syntaxTree } from '@codemirror/language';
import type { EditorState } from '@codemirror/state';
import type { EditorView } from '@codemirror/view';
import type { SyntaxNode } from '@lezer/common';
import { analyzeCompletion, ContextKind, type HybridComplete } from '@prometheus-io/codemirror-promql/dist/esm/complete/hybrid';
import { numberTerms } from '@prometheus-io/codemirror-promql/dist/esm/complete/promql.terms';
import { isPlainName, labelName, quote } from '../format';
import { escapeRegexp, escapeString } from './promql-text';

/** The position of a name in the editor, and the lengths of the quotes around it. */
interface Name {
  from: number;
  to: number;
  opening: number;
  closing: number;
}

/** Returns the library's completions, changed so that each of them inserts valid PromQL. */
export async function completeWithQuoting(library: HybridComplete, typed: CompletionContext): Promise<CompletionResult> {
  const name = unusualNameAt(typed);
  const context = name ? withPlainName(typed, name) : typed;
  const { state, pos } = context;
  const node = syntaxTree(state).resolve(pos, -1);
  const isLabel = analyzeCompletion(state, node, pos).some((c) => c.kind === ContextKind.LabelName);
  const found = (await library.promQL(context)) ?? { from: pos, options: [] };

  const applyLabel = (view: EditorView, { label }: Completion, from: number, to: number) =>
    insert(view, name?.opening ? quote(label) : labelName(label), from - (name?.opening ?? 0), to + (name?.closing ?? 0));
  const options = isLabel
    ? (await namesInList(library, state, node, found.options)).map((o) => ({ ...o, apply: applyLabel }))
    : found.options.map((o) => (o.type === 'text' ? quotedValue(o, state, node) : quotedMetric(o)));
  if (name) return { from: name.from, to: name.to, options };
  // The library ends the range before a closing bracket, even if the bracket is missing.
  // CodeMirror throws on a range that ends before it begins.
  return { ...found, to: Math.max(found.to ?? pos, pos), options };
}

const nameCharacters = String.raw`[\w:.\u00a1-\uffff]*`;

/** Returns the name at the cursor if the name is in quotes, or needs them. */
function unusualNameAt(context: CompletionContext): Name | null {
  const { state, pos } = context;
  const node = syntaxTree(state).resolve(pos, -1);
  if (node.parent?.name === 'QuotedLabelName') {
    const closed = /^(["'`]).*\1$/s.test(textOf(state, node));
    if (!closed) return { from: node.from + 1, to: pos, opening: 1, closing: 0 };
    return pos < node.to ? { from: node.from + 1, to: node.to - 1, opening: 1, closing: 1 } : null;
  }
  if (node.name === 'StringLiteral' || node.name === 'LineComment') return null;
  const before = context.matchBefore(new RegExp(nameCharacters))!.text;
  const [after] = new RegExp(nameCharacters).exec(state.sliceDoc(pos))!;
  const isNumber = /^[\d.]/.test(before);
  if (!before || isNumber || /^[\w:]+$/.test(before + after)) return null;
  return { from: pos - before.length, to: pos + after.length, opening: 0, closing: 0 };
}

/** Returns a context in which a plain name of the same length stands in for the name. */
function withPlainName(context: CompletionContext, name: Name): CompletionContext {
  const from = name.from - name.opening;
  const to = name.to + name.closing;
  const { state } = context.state.update({ changes: { from, to, insert: 'x'.repeat(to - from) } });
  return new CompletionContext(state, context.pos, context.explicit);
}

/**
 * Returns the names that fit into the list of labels at node. Between braces, that includes the
 * metric names that need quotes, unless the selector already has a metric name.
 */
async function namesInList(library: HybridComplete, state: EditorState, node: SyntaxNode, labels: readonly Completion[]) {
  const braces = node.name === 'LabelMatchers' ? node : node.parent?.parent;
  if (braces?.name !== 'LabelMatchers' || braces.parent?.getChild('Identifier')) return labels;
  const client = library.getPrometheusClient()!;
  const metric = braces.getChild('QuotedLabelName');
  if (metric) return (await client.labelNames(`{${textOf(state, metric)}}`)).map((label) => ({ label }));
  // A name such as "nan" would be inserted without quotes, as a label.
  const metrics = (await client.metricNames()).filter((name) => labelName(name) !== name && !isPlainName(name));
  return [...labels, ...metrics.map((label) => ({ label, detail: 'metric' }))];
}

/** Escapes a label value for the string literal at node, and for the operator of its matcher. */
function quotedValue(option: Completion, state: EditorState, node: SyntaxNode): Completion {
  const operator = node.parent?.getChild('MatchOp');
  const isRegexp = !!operator && textOf(state, operator).endsWith('~');
  const value = isRegexp ? escapeRegexp(option.label) : option.label;
  const replaceLiteral = (view: EditorView, _: Completion, from: number, to: number) => insert(view, quote(value), from - 1, to + 1);
  return { ...option, apply: escapeString(value, state.sliceDoc(node.from, node.from + 1)) ?? replaceLiteral };
}

/** Adds the quoting to a metric name. */
function quotedMetric(option: Completion): Completion {
  const isMetric = option.type === 'constant' && !numberTerms.some((term) => term === option);
  return isMetric && !isPlainName(option.label) ? { ...option, apply: applyMetric } : option;
}

/** Inserts a metric name as {"name"}, or into the braces that follow. */
function applyMetric(view: EditorView, { label }: Completion, from: number, to: number) {
  const braces = /^\s*\{\s*(\})?/.exec(view.state.sliceDoc(to));
  const hasMatchers = braces && !braces[1];
  insert(view, `{${quote(label)}${hasMatchers ? ', ' : '}'}`, from, to + (braces?.[0].length ?? 0));
}

const insert = (view: EditorView, text: string, from: number, to: number) => view.dispatch(insertCompletionText(view.state, text, from, to));
const textOf = (state: EditorState, node: SyntaxNode) => state.sliceDoc(node.from, node.to);
