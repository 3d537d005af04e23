// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { base } from './router';

/** The error that a failed API request throws. */
export class APIError extends Error {
  constructor(
    message: string,
    readonly type: string, // Prometheus's errorType, "http", "network" or "timeout".
    readonly status = 0,
  ) {
    super(message);
  }
}

/** A successful API response. */
export interface APIResponse<T> {
  data: T;
  warnings: string[];
  infos: string[];
  node: string; // ID of the node that served the request, or "" if the response does not name it.
}

export type Params = Record<string, string | number | boolean | string[] | undefined>;

export interface CallOptions {
  method?: 'GET' | 'POST';
  signal?: AbortSignal;
  timeout?: number; // Timeout of each attempt, in milliseconds.
  retryFor?: number; // How long to retry while the node is not ready, in milliseconds.
  idempotent?: boolean; // Allows retries of an admin request.
}

const sleep = (ms: number, signal?: AbortSignal) =>
  new Promise<void>((done, fail) => {
    const t = setTimeout(done, ms);
    signal?.addEventListener('abort', () => (clearTimeout(t), fail(signal.reason)), { once: true });
  });

function encode(params: Params): URLSearchParams {
  const out = new URLSearchParams();
  for (const [name, value] of Object.entries(params)) {
    if (value === undefined) continue;
    for (const v of Array.isArray(value) ? value : [value]) out.append(name, String(v));
  }
  return out;
}

/**
 * Sends a request to this node's API. path is relative to /api/v1. A node that is not ready, for
 * example during an election, returns 503. Such requests are retried for retryFor milliseconds,
 * except for admin requests, which change state. Throws an APIError, or the signal's reason if the
 * caller aborts.
 */
export async function call<T>(path: string, params: Params = {}, o: CallOptions = {}): Promise<APIResponse<T>> {
  const deadline = Date.now() + (o.retryFor ?? 8000);
  for (;;) {
    try {
      return await attempt<T>(path, params, o);
    } catch (e) {
      const unsafe = path.startsWith('/admin/') && !o.idempotent;
      if (!(e instanceof APIError) || e.status !== 503 || unsafe || Date.now() > deadline) throw e;
    }
    await sleep(700, o.signal);
  }
}

async function attempt<T>(path: string, params: Params, o: CallOptions): Promise<APIResponse<T>> {
  const timeoutSignal = AbortSignal.timeout(o.timeout ?? 150_000);
  const signal = o.signal ? AbortSignal.any([o.signal, timeoutSignal]) : timeoutSignal;
  const method = o.method ?? 'GET';
  const query = encode(params);
  const url = new URL(`api/v1${path}${method === 'GET' && query.size ? `?${query}` : ''}`, base);
  let response: Response;
  let text: string;
  try {
    response = await fetch(url, { method, signal, body: method === 'GET' ? undefined : query });
    text = await response.text();
  } catch (e) {
    if (o.signal?.aborted) throw o.signal.reason;
    if (timeoutSignal.aborted) throw new APIError('The request timed out.', 'timeout');
    throw new APIError('Connection failed. The node may be down, or there may be a network problem.', 'network');
  }
  let body: { status?: string; data?: T; error?: string; errorType?: string; warnings?: string[]; infos?: string[] };
  try {
    body = text ? JSON.parse(text) : { status: 'success' };
  } catch {
    body = { error: text.trim().slice(0, 300) };
  }
  if (!response.ok || body.status !== 'success') {
    const reason = response.status === 401 ? 'Authentication required. Reload the page to sign in.' : body.error;
    throw new APIError(reason || `${response.status} ${response.statusText}`, body.errorType ?? 'http', response.status);
  }
  return {
    data: body.data as T,
    warnings: body.warnings ?? [],
    infos: body.infos ?? [],
    node: response.headers.get('X-Deucalion-Node') ?? '',
  };
}

export const isAbort = (e: unknown) => e instanceof DOMException && e.name === 'AbortError';
/** Reports whether a request failed because of a missing password or role. */
export const isDenied = (e: unknown) => e instanceof APIError && (e.status === 401 || e.status === 403);
export const message = (e: unknown) => (e instanceof Error ? e.message : String(e));
