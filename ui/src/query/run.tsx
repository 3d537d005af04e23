// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useLayoutEffect, useState } from 'preact/hooks';
import { call, isAbort, type APIResponse, type Params } from '../api';
import * as f from '../format';
import { LocalAnswer, Notice, ServedBy } from '../components';
import { ErrorMessage, Message } from '../message';
import { showNotices } from '../settings';
import { isTruncated, otherWarnings, Truncated } from '../truncated';

export interface Run<T> {
  response?: APIResponse<T>; // The latest response. It is kept while the next query runs.
  error?: unknown;
  loading: boolean;
  took: number; // In milliseconds.
}

/** Runs a query whenever one of inputs changes. If params returns null, no query runs. */
export function useRun<T>(path: string, params: () => Params | null, inputs: unknown[]): Run<T> {
  return useResponse((signal) => {
    const p = params();
    return p && call<T>(path, p, { method: 'POST', signal });
  }, inputs);
}

/** Is like useRun, for a response that send may assemble from several requests. */
export function useResponse<T>(send: (signal: AbortSignal) => Promise<APIResponse<T>> | null, inputs: unknown[]): Run<T> {
  const [state, setState] = useState<Run<T>>({ loading: false, took: 0 });
  // A layout effect, so that the previous result is never painted as the result of new inputs.
  useLayoutEffect(() => {
    const ctl = new AbortController();
    const start = performance.now();
    const pending = send(ctl.signal);
    if (!pending) {
      setState({ loading: false, took: 0 });
      return;
    }
    setState((s) => ({ response: s.response, loading: true, took: 0 }));
    pending.then(
      (response) => setState({ response, loading: false, took: performance.now() - start }),
      (error) => !isAbort(error) && setState({ error, loading: false, took: performance.now() - start }),
    );
    return () => ctl.abort();
  }, inputs);
  return state;
}

/** Shows the error, or the warnings, notices and statistics, of a query. */
export function QueryStatus({ run, series, read }: { run: Run<unknown>; series?: number; read?: number }) {
  const notices = showNotices.use();
  if (run.error) {
    return (
      <Notice tone="bad" title="Error executing query">
        <ErrorMessage of={run.error} />
        <ServedBy of={run} />
      </Notice>
    );
  }
  const { response } = run;
  return (
    <>
      <LocalAnswer of={response} />
      {series !== undefined && isTruncated(response) && <Truncated shown={series} noun="series" unexpected>Narrow or aggregate the query.</Truncated>}
      {notices && otherWarnings(response).map((w) => <Notice key={w} tone="warn"><Message text={w} /></Notice>)}
      {notices && response?.infos.map((w) => <Notice key={w} tone="info">{w}</Notice>)}
      <p class="cost" aria-live="polite">
        {run.loading ? (
          <span class="running">Running…{response && ' The previous result is shown.'}</span>
        ) : (
          response && (
            <>
              {series !== undefined && f.plural(series, 'series', 'series')} · {f.took(run.took / 1000)}
              {read !== undefined && ` · ${f.plural(read, 'sample')} read`}
              {response.node && ` · served by ${response.node}`}
            </>
          )
        )}
      </p>
    </>
  );
}
