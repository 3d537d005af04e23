// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useEffect } from 'preact/hooks';
import { call, isAbort } from '../api';
import { serverNow } from '../clock';
import { poll } from '../poll';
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

/** Fetches clusterStatus now. */
export async function refreshClusterStatus(signal?: AbortSignal) {
  try {
    const { data, node } = await call<Cluster>('/cluster', {}, { signal, timeout: 8000, retryFor: 0 });
    clusterStatus.set({ data, node, at: serverNow() });
  } catch (error) {
    if (!isAbort(error)) clusterStatus.set({ ...clusterStatus.get(), error });
  }
}

/** Keeps clusterStatus up to date. interval is in milliseconds. */
export function useClusterPolling(interval: number) {
  useEffect(() => poll(refreshClusterStatus, interval), [interval]);
}
