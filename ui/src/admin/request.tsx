// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useState } from 'preact/hooks';
import { call, isDenied, message, type Params } from '../api';
import { Notice } from '../components';

/** Calls an endpoint under /admin/tsdb, with a timeout in minutes. */
export const post = <T,>(path: string, params: Params, minutes: number, signal?: AbortSignal) =>
  call<T>(`/admin/tsdb/${path}`, params, { method: 'POST', timeout: minutes * 60_000, signal });

/** Tracks whether the work that a button has started is running or has failed. */
export function useRequest() {
  const [state, setState] = useState<{ busy?: boolean; error?: unknown }>({});
  const run = async (work: () => Promise<void>) => {
    setState({ busy: true });
    try {
      await work();
      setState({});
    } catch (error) {
      setState({ error });
    }
  };
  return { ...state, run };
}

export function Failure({ title, error }: { title: string; error: unknown }) {
  if (!error) return null;
  return (
    <Notice tone="bad" title={isDenied(error) ? 'Access denied' : title}>
      {message(error)}
    </Notice>
  );
}
