// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { observeServerTime } from './clock';
import { base } from './router';
import type { Cluster } from './types';

/** The error that a failed API request throws. */
export class APIError extends Error {
  constructor(
    message: string,
    readonly type: string, // Prometheus's errorType, "http", "network" or "timeout".
    readonly status = 0,
    readonly node = '', // Empty if the response did not come from a node.
    readonly evaluated = false, // Whether the node's data was recent enough for the read.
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
  local?: boolean; // Set if the node had no quorum, and answered from its own data.
}

export type Params = Record<string, string | number | boolean | string[] | undefined>;

export interface CallOptions {
  method?: 'GET' | 'POST';
  signal?: AbortSignal;
  timeout?: number; // Timeout of each attempt, in milliseconds. Infinity leaves it to the node.
  retryFor?: number; // How long to retry while the node is not ready, in milliseconds.
  idempotent?: boolean; // Allows retries of an admin request.
}

const nodeHeader = 'X-Deucalion-Node';
/** Without this header, a fallback refuses an instant query of received series, instead of warning. */
const showsWarnings = { 'X-Deucalion-Shows-Warnings': 'true' };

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
 * except for admin requests, which change state. A node that has no quorum is asked for its local
 * data instead. Throws an APIError, or the signal's reason if the caller aborts.
 */
export async function call<T>(path: string, params: Params = {}, o: CallOptions = {}): Promise<APIResponse<T>> {
  const deadline = Date.now() + (o.retryFor ?? 8000);
  const admin = path.startsWith('/admin/');
  for (;;) {
    try {
      return await (admin ? attempt<T>(path, params, o) : read<T>(path, params, o).then(markLocal));
    } catch (e) {
      const unsafe = admin && !o.idempotent;
      if (!(e instanceof APIError) || e.status !== 503 || unsafe || Date.now() > deadline) throw e;
    }
    await sleep(700, o.signal);
  }
}

/** Reports whether a majority of the voters is reachable. */
export const hasQuorum = (c: Cluster) => c.reachable_voters > c.voters / 2;

/**
 * Sends a read, and repeats it at the consistency level "local" if the node has refused it and has
 * no quorum. A node that merely lags is not asked again, because other nodes have better data.
 */
async function read<T>(path: string, params: Params, o: CallOptions): Promise<APIResponse<T>> {
  try {
    return await attempt<T>(path, params, o);
  } catch (e) {
    const refused = e instanceof APIError && e.status === 503 && e.node !== '' && !e.evaluated;
    if (!refused || !(await lacksQuorum(e.node, o.signal))) throw e;
  }
  // With this header, a node that is still replaying its log refuses instead of returning nothing.
  const headers = { 'X-Deucalion-Fallback': 'island' };
  const response = await attempt<T>(path, { ...params, consistency: 'local' }, o, headers);
  return { ...response, local: true };
}

/** The warnings with which a node says that it has answered without a quorum. */
const noQuorumWarning = /^Node \S+ has no quorum|^This node has reached no majority since/;

/**
 * Replaces those warnings by the field local. Behind a load balancer that falls back to such a node,
 * they are the only sign of a local answer.
 */
function markLocal<T>(response: APIResponse<T>): APIResponse<T> {
  const local = response.local || response.warnings.some((w) => noQuorumWarning.test(w));
  const saysTheSame = (w: string) => noQuorumWarning.test(w) || w.startsWith('this node is in island mode');
  return local ? { ...response, local, warnings: response.warnings.filter((w) => !saysTheSame(w)) } : response;
}

/** Reports whether the node itself says that it cannot reach a quorum. */
async function lacksQuorum(node: string, signal?: AbortSignal): Promise<boolean> {
  try {
    const status = await attempt<Cluster>('/cluster', {}, { signal, timeout: 8000 });
    return status.node === node && status.data.voters > 0 && !hasQuorum(status.data);
  } catch (e) {
    if (isAbort(e)) throw e;
    return false;
  }
}

async function attempt<T>(path: string, params: Params, o: CallOptions, headers?: Record<string, string>): Promise<APIResponse<T>> {
  const timeoutSignal = o.timeout === Infinity ? new AbortController().signal : AbortSignal.timeout(o.timeout ?? 150_000);
  const signal = o.signal ? AbortSignal.any([o.signal, timeoutSignal]) : timeoutSignal;
  const method = o.method ?? 'GET';
  const query = encode(params);
  const url = new URL(`api/v1${path}${method === 'GET' && query.size ? `?${query}` : ''}`, base);
  let response: Response;
  let text: string;
  try {
    const sent = Date.now();
    response = await fetch(url, { method, signal, headers: { ...showsWarnings, ...headers }, body: method === 'GET' ? undefined : query });
    if (response.headers.has(nodeHeader)) observeServerTime(response.headers.get('Date'), sent, Date.now());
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
    // The source of a proxy's HTML error page would say less than its status.
    body = text.trimStart().startsWith('<') ? {} : { error: text.trim().slice(0, 300) };
  }
  const node = response.headers.get(nodeHeader) ?? '';
  if (!response.ok || body.status !== 'success') {
    const reason = response.status === 401 ? 'Authentication required.' : body.error;
    const status = `${response.status} ${response.statusText}`.trim();
    const unexplained = `${node ? `Node ${node}` : 'A proxy or load balancer'} responded with status ${status}.`;
    const evaluated = response.headers.has('X-Deucalion-Index');
    throw new APIError(reason || unexplained, body.errorType ?? 'http', response.status, node, evaluated);
  }
  // A response without a body has its warnings in headers.
  const headerWarnings = ['X-Deucalion-Warning', 'X-Deucalion-Note'].flatMap((name) => response.headers.get(name) ?? []);
  return {
    data: body.data as T,
    warnings: body.warnings ?? headerWarnings,
    infos: body.infos ?? [],
    node,
  };
}

export const isAbort = (e: unknown) => e instanceof DOMException && e.name === 'AbortError';
/** Reports whether a request failed because of a missing password or role. */
export const isDenied = (e: unknown) => e instanceof APIError && (e.status === 401 || e.status === 403);
/** Reports whether a deny rule has refused a read. */
export const hitsDenyRule = (e: unknown) => e instanceof APIError && e.type === 'denied';
/** Reports whether the user has canceled the browser's password prompt, or has no valid password. */
export const needsSignIn = (e: unknown) => e instanceof APIError && e.status === 401;
export const message = (e: unknown) => (e instanceof Error ? e.message : String(e));
