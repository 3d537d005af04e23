// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useEffect } from 'preact/hooks';
import { call, isAbort } from '../api';
import { store } from '../store';
import type { Cluster } from '../types';

export interface ClusterStatus {
  data?: Cluster;
  node: string; // ID of the node that serves the UI.
  error?: unknown; // Set if the latest poll failed. data then holds the previous result.
  at: number; // Time of the last successful poll, in Unix milliseconds.
}

/** The latest response of /api/v1/cluster, shared by all pages. */
export const clusterStatus = store<ClusterStatus>({ node: '', at: 0 });

/** Updates clusterStatus at the given interval, in milliseconds, while the tab is visible. */
export function useClusterPolling(interval: number) {
  useEffect(() => {
    const ctl = new AbortController();
    let timer = 0;
    let busy = false;
    const poll = async () => {
      if (busy) return;
      clearTimeout(timer);
      if (!document.hidden) {
        busy = true;
        try {
          const { data, node } = await call<Cluster>('/cluster', {}, { signal: ctl.signal, timeout: 8000, retryFor: 0 });
          clusterStatus.set({ data, node, at: Date.now() });
        } catch (error) {
          if (isAbort(error)) return;
          clusterStatus.set({ ...clusterStatus.get(), error });
        }
        busy = false;
      }
      timer = setTimeout(poll, interval);
    };
    void poll();
    const onVisibilityChange = () => void poll();
    document.addEventListener('visibilitychange', onVisibilityChange);
    return () => {
      ctl.abort();
      clearTimeout(timer);
      document.removeEventListener('visibilitychange', onVisibilityChange);
    };
  }, [interval]);
}

/** Returns the URL of the current page on each other reachable node. */
export function peerURLs(p: ClusterStatus): { id: string; url: string }[] {
  return (p.data?.nodes ?? [])
    .filter((n) => n.id !== p.node && n.http_address && n.role !== 'unreachable')
    .map((n) => ({ id: n.id, url: `${location.protocol}//${n.http_address}${location.pathname}${location.search}` }));
}
