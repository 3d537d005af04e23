// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { persistentStore } from './store';

export const theme = persistentStore<'auto' | 'light' | 'dark'>('theme', 'auto');
export const localTime = persistentStore('localTime', false);
export const queryHistory = persistentStore<string[]>('history', []);
export const keepHistory = persistentStore('keepHistory', true);
export const completion = persistentStore('completion', true);
export const highlighting = persistentStore('highlighting', true);
export const linting = persistentStore('linting', true);
export const showNotices = persistentStore('notices', true);

function applyTheme() {
  const t = theme.get();
  if (t === 'auto') delete document.documentElement.dataset.theme;
  else document.documentElement.dataset.theme = t;
}
applyTheme();
theme.subscribe(applyTheme);

/** Moves an expression to the front of the query history, which keeps the last 100. */
export function addToHistory(expr: string) {
  if (!keepHistory.get() || !expr.trim()) return;
  queryHistory.set([expr, ...queryHistory.get().filter((e) => e !== expr)].slice(0, 100));
}
