// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The source of the editor's completions.
import type { Completion, CompletionContext, CompletionResult } from '@codemirror/autocomplete';
import type { EditorView } from '@codemirror/view';
import { CachedPrometheusClient, HTTPPrometheusClient } from '@prometheus-io/codemirror-promql/dist/esm/client/prometheus';
import type { CompleteStrategy } from '@prometheus-io/codemirror-promql/dist/esm/complete';
import { HybridComplete } from '@prometheus-io/codemirror-promql/dist/esm/complete/hybrid';
import { hasQuorum } from '../api';
import { clusterStatus } from '../cluster/status';
import { asPreview } from '../format';
import { base } from '../router';
import { queryHistory } from '../settings';
import { completeWithQuoting } from './names';

/** Returns a source that completes PromQL, the server's names and values, and past queries. */
export function completionSource(): CompleteStrategy {
  const url = base.origin + base.pathname.replace(/\/$/, '');
  const client = new HTTPPrometheusClient({ url, fetchFn: fetchCompletions });
  const library = new HybridComplete(new CachedPrometheusClient(client));
  return {
    async promQL(context) {
      // A closing bracket ends a term, but the library would go on completing what it encloses.
      if (context.matchBefore(/[)\]}]/) && !context.tokenBefore(['StringLiteral'])) return null;
      return withHistory(context, await completeWithQuoting(library, context));
    },
    destroy: () => library.destroy(),
  };
}

/** Adds the past queries that begin with the editor's text. */
function withHistory(context: CompletionContext, found: CompletionResult): CompletionResult {
  const text = context.state.doc.toString();
  if (text.length < 3 || context.pos !== text.length) return found;
  const past = queryHistory.get().filter((e) => e !== text && e.startsWith(text));
  const options = past.slice(0, 5).map((label) => ({ label, detail: 'history', boost: -10, apply: replaceAll }));
  return { ...found, options: [...found.options, ...options] };
}

function replaceAll(view: EditorView, { label }: Completion) {
  view.dispatch({ changes: { from: 0, to: view.state.doc.length, insert: label }, selection: { anchor: label.length } });
}

/** Sends a request for completions, marked so that it does not count as a use of the metric. */
function fetchCompletions(input: RequestInfo, init?: RequestInit): Promise<Response> {
  const url = new URL(typeof input === 'string' ? input : input.url);
  const params = init?.body instanceof URLSearchParams ? init.body : url.searchParams;
  const selector = params.get('match[]');
  if (selector) params.set('match[]', asPreview(selector));
  const cluster = clusterStatus.get().data;
  if (cluster && !hasQuorum(cluster)) params.set('consistency', 'local');
  return fetch(url, init);
}
