// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useEffect, useState } from 'preact/hooks';
import { call, isAbort, message, type APIResponse, type Params } from '../api';
import * as f from '../format';
import { Notice } from '../components';
import { showNotices } from '../settings';
import type { Stats } from '../types';

export interface Run<T> {
  response?: APIResponse<T>; // The latest response. It is kept while the next query runs.
  params?: Params; // The parameters that produced the response.
  error?: unknown;
  loading: boolean;
  took: number; // In milliseconds.
}

/** Runs a query whenever one of inputs changes. If params returns null, no query runs. */
export function useRun<T>(path: string, params: () => Params | null, inputs: unknown[]): Run<T> {
  const [state, setState] = useState<Run<T>>({ loading: false, took: 0 });
  useEffect(() => {
    const p = params();
    if (!p) {
      setState({ loading: false, took: 0 });
      return;
    }
    const ctl = new AbortController();
    const start = performance.now();
    setState((s) => ({ ...s, loading: true }));
    call<T>(path, p, { method: 'POST', signal: ctl.signal }).then(
      (response) => setState({ response, params: p, loading: false, took: performance.now() - start }),
      (error) => !isAbort(error) && setState({ error, loading: false, took: performance.now() - start }),
    );
    return () => ctl.abort();
  }, inputs);
  return state;
}

const samples = (s?: Stats) => s?.samples?.totalQueryableSamples;

/** Shows the error, or the warnings, notices and statistics, of a query. */
export function QueryStatus({ run, series }: { run: Run<{ stats?: Stats }>; series?: number }) {
  const notices = showNotices.use();
  if (run.error) {
    return (
      <Notice tone="bad" title="Error executing query">
        {message(run.error)}
      </Notice>
    );
  }
  const { response } = run;
  const read = samples(response?.data.stats);
  return (
    <>
      {notices && response?.warnings.map((w) => <Notice key={w} tone="warn">{w}</Notice>)}
      {notices && response?.infos.map((w) => <Notice key={w} tone="info">{w}</Notice>)}
      <p class="cost" aria-live="polite">
        {run.loading ? (
          <span class="running">Running…</span>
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
