// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The source of the editor's completions.
import type { Completion, CompletionContext, CompletionResult } from '@codemirror/autocomplete';
import type { EditorView } from '@codemirror/view';
import { HTTPPrometheusClient } from '@prometheus-io/codemirror-promql/dist/esm/client/prometheus';
import type { CompleteStrategy } from '@prometheus-io/codemirror-promql/dist/esm/complete';
import { HybridComplete } from '@prometheus-io/codemirror-promql/dist/esm/complete/hybrid';
import { hasQuorum } from '../api';
import { clusterStatus } from '../cluster/status';
import { asPreview } from '../format';
import { base } from '../router';
import { queryHistory } from '../settings';
import { completeWithQuoting } from './names';

/** How long the server's names and values are reused, in milliseconds. */
const maxAge = 5 * 60_000;

/**
 * Caches each list under its request. The library's CachedPrometheusClient overwrites the lists of
 * all label names and values with those of the metric that was completed last.
 */
class CachingClient extends HTTPPrometheusClient {
  readonly #responses = new Map<string, object>();

  override async labelNames(metric = '') {
    const names = await this.#cached(['names', metric], () => super.labelNames(metric));
    return metric ? names.filter((name) => name !== '__name__') : names;
  }

  override labelValues(label: string, metric = '') {
    return this.#cached(['values', label, metric], () => super.labelValues(label, metric));
  }

  override metricMetadata() {
    return this.#cached(['metadata'], () => super.metricMetadata());
  }

  async #cached<T extends object>(request: string[], send: () => Promise<T>): Promise<T> {
    const key = JSON.stringify(request);
    if (this.#responses.has(key)) return this.#responses.get(key) as T;
    const response = await send();
    // The library returns an empty list for a request that has failed.
    if (Object.keys(response).length) {
      this.#responses.set(key, response);
      setTimeout(() => this.#responses.delete(key), maxAge);
    }
    return response;
  }
}

/** Returns a source that completes PromQL, the server's names and values, and past queries. */
export function completionSource(): CompleteStrategy {
  const url = base.origin + base.pathname.replace(/\/$/, '');
  const library = new HybridComplete(new CachingClient({ url, fetchFn: fetchCompletions }));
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
