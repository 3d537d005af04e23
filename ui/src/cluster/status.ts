// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { call } from '../api';
import { serverNow } from '../clock';
import { usePolling } from '../hooks';
import { store } from '../store';
import type { Cluster } from '../types';

export interface ClusterStatus {
  data?: Cluster;
  node: string; // ID of the node that serves the UI.
  error?: unknown; // Set if the latest poll failed. data then holds the previous result.
  at: number; // The server's time at the last successful poll, in Unix milliseconds.
}

/** The latest response of /api/v1/cluster, shared by all pages. */
export const clusterStatus = store<ClusterStatus>({ node: '', at: 0 });

async function fetchStatus(signal: AbortSignal) {
  const { data, node } = await call<Cluster>('/cluster', {}, { signal, timeout: 8000, retryFor: 0 });
  clusterStatus.set({ data, node, at: serverNow() });
}

/** Keeps clusterStatus up to date. interval is in milliseconds. */
export function useClusterPolling(interval: number) {
  usePolling(fetchStatus, (error) => clusterStatus.set({ ...clusterStatus.get(), error }), interval);
}
