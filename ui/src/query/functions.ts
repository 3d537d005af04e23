// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Signatures and descriptions of PromQL functions and aggregations, taken from codemirror-promql.
import { aggregateOpTerms, functionIdentifierTerms } from '@prometheus-io/codemirror-promql/dist/esm/complete/promql.terms';
import { getFunction, type PromQLFunction } from '@prometheus-io/codemirror-promql/dist/esm/types/function';
import * as terms from '@prometheus-io/lezer-promql';

export interface Signature {
  form: string; // For example, "rate(range vector)".
  description: string;
}

const functions = new Map<string, PromQLFunction>();
for (const id of Object.values(terms)) {
  const fn = typeof id === 'number' ? getFunction(id) : undefined;
  if (fn?.name) functions.set(fn.name, fn);
}
const words: Record<string, string> = { vector: 'instant vector', matrix: 'range vector', scalar: 'number', string: 'string' };
const withParameter: Record<string, string> = {
  topk: 'number', bottomk: 'number', quantile: 'number', limitk: 'number', limit_ratio: 'number', count_values: 'string',
};

export function signature(name: string): Signature | undefined {
  const aggregation = aggregateOpTerms.find((t) => t.label === name);
  if (aggregation) {
    const parameter = withParameter[name] ? `${withParameter[name]}, ` : '';
    return { form: `${name} by|without (labels) (${parameter}instant vector)`, description: `${aggregation.info}.` };
  }
  const fn = functions.get(name);
  const term = functionIdentifierTerms.find((t) => t.label === name);
  if (!fn || !term) return undefined;
  const args: string[] = fn.argTypes.map((t) => words[t] ?? t);
  // As in Prometheus's parser, the last argument of a variadic function is optional.
  const needed = args.length - (fn.variadic === 0 ? 0 : 1);
  const form = args.map((a, i) => (i < needed ? a : `[${a}]`)).join(', ') + (fn.variadic < 0 || fn.variadic > 1 ? ', …' : '');
  return { form: `${name}(${form})`, description: `${String(term.info)}.` };
}
