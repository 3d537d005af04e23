// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

/**
 * Runs work at once, also in a hidden tab. If every is not 0, it repeats the work at that interval,
 * in milliseconds, while the tab is visible, and whenever the tab is shown. work must not throw.
 * The returned function stops the polling, and aborts the signal.
 */
export function poll(work: (signal: AbortSignal) => Promise<void>, every: number): () => void {
  const stopped = new AbortController();
  let timer = 0;
  let busy = false;
  const run = async () => {
    clearTimeout(timer);
    busy = true;
    await work(stopped.signal);
    busy = false;
    if (every && !stopped.signal.aborted) timer = setTimeout(repeat, every);
  };
  const repeat = () => {
    if (!busy && !document.hidden) void run();
  };
  if (every) document.addEventListener('visibilitychange', repeat, { signal: stopped.signal });
  void run();
  return () => {
    stopped.abort();
    clearTimeout(timer);
  };
}
