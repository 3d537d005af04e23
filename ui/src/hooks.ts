// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useCallback, useEffect, useRef, useState } from 'preact/hooks';
import { call, needsSignIn, type APIResponse, type Params } from './api';
import { clockOffset, serverNow } from './clock';
import { poll } from './poll';
import { store } from './store';

/** The state of a request made by useData. */
export interface Loaded<T> extends Partial<APIResponse<T>> {
  error?: unknown; // Set if the latest request failed. data then holds the previous result.
  loading: boolean;
  at?: number; // The server's time when the data arrived, in Unix milliseconds.
  reload(): void;
}

const refreshCount = store(0);

/** Fetches all data on the page again, and resumes the polling that a refused sign-in has stopped. */
export const refreshAll = () => refreshCount.set(refreshCount.get() + 1);

/**
 * Polls the API with request, and starts over when one of inputs changes. It stops after a refused
 * sign-in, because each further request would make the browser ask for the password again.
 */
export function usePolling(request: (signal: AbortSignal) => Promise<void>, onError: (error: unknown) => void, every: number, inputs: unknown[] = []) {
  const refreshes = refreshCount.use();
  useEffect(() => {
    const stop = poll(async (signal) => {
      try {
        await request(signal);
      } catch (error) {
        if (!signal.aborted) onError(error);
        if (needsSignIn(error)) stop();
      }
    }, every);
    return stop;
  }, [...inputs, every, refreshes]);
}

/**
 * Fetches an API path, and keeps the previous response while a refresh is in flight. If every is
 * not 0, it refreshes at that interval, in milliseconds, while the tab is visible. A null path
 * fetches nothing.
 */
export function useData<T>(path: string | null, params: Params = {}, every = 0): Loaded<T> {
  const key = path === null ? null : JSON.stringify([path, params]);
  // The state names its request, so that it is never shown as the response to another one.
  const [state, setState] = useState<Omit<Loaded<T>, 'reload'> & { key?: string | null }>({ loading: false });
  const [runCount, setRunCount] = useState(0);
  const request = async (signal: AbortSignal) => {
    if (path === null) return;
    const response = await call<T>(path, params, { signal });
    if (!signal.aborted) setState({ ...response, key, loading: false, at: serverNow() });
  };
  useEffect(() => {
    if (path !== null) setState((s) => (s.key === key ? { ...s, loading: true } : { key, loading: true }));
  }, [key, runCount]);
  usePolling(request, (error) => setState((s) => ({ ...s, error, loading: false })), every, [key, runCount]);
  const reload = useCallback(() => setRunCount((t) => t + 1), []);
  return state.key === key ? { ...state, reload } : { loading: path !== null, reload };
}

/**
 * The browser's time, updated every second while the tab is visible. All relative times share this
 * one timer.
 */
const clock = store(Date.now());
poll(async () => clock.set(Date.now()), 1000);

/** Returns the server's current time, and renders the component again every second. */
export function useNow(): number {
  clock.use();
  clockOffset.use();
  return serverNow();
}

/** A keyboard shortcut, as listed in the help dialog. */
export interface Shortcut {
  keys: string; // Space-separated keys, such as "/" or "g q".
  description: string;
}
export const shortcuts = store<Shortcut[]>([]);

const typing = (e: Event) => (e.target as HTMLElement).closest?.('input, textarea, select, [contenteditable]') !== null;

/**
 * Registers a keyboard shortcut and lists it in the help dialog. Shortcuts are ignored while an
 * input has the focus or a dialog is open.
 */
export function useShortcut(keys: string, description: string, action: (e: KeyboardEvent) => void) {
  const latest = useRef(action);
  latest.current = action;
  useEffect(() => {
    const entry = { keys, description };
    shortcuts.set([...shortcuts.get(), entry]);
    const sequence = keys.split(' ');
    let at = 0;
    const press = (e: KeyboardEvent) => {
      if (typing(e) || e.ctrlKey || e.metaKey || e.altKey || document.querySelector('dialog[open]')) return;
      at = e.key === sequence[at] ? at + 1 : e.key === sequence[0] ? 1 : 0;
      if (at < sequence.length) return;
      at = 0;
      e.preventDefault();
      latest.current(e);
    };
    document.addEventListener('keydown', press);
    return () => {
      document.removeEventListener('keydown', press);
      shortcuts.set(shortcuts.get().filter((k) => k !== entry));
    };
  }, [keys, description]);
}
