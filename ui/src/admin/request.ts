// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { call, type Params } from '../api';

/** Calls an endpoint under /admin/tsdb, with a timeout in minutes. */
export const post = <T>(path: string, params: Params, minutes: number, signal?: AbortSignal) =>
  call<T>(`/admin/tsdb/${path}`, params, { method: 'POST', timeout: minutes * 60_000, signal });
