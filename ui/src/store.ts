// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useEffect, useState } from 'preact/hooks';

/** An observable value that components can subscribe to. */
export interface Store<T> {
  get(): T;
  set(value: T): void;
  /** Calls f after each change, until the returned function is called. */
  subscribe(f: () => void): () => void;
  /** A hook that returns the value and re-renders the component when it changes. */
  use(): T;
}

export function store<T>(value: T): Store<T> {
  const subscribers = new Set<() => void>();
  const subscribe = (f: () => void) => {
    subscribers.add(f);
    return () => void subscribers.delete(f);
  };
  return {
    get: () => value,
    subscribe,
    set(next) {
      if (Object.is(next, value)) return;
      value = next;
      subscribers.forEach((f) => f());
    },
    use() {
      const [, rerender] = useState({});
      // The value can change between the render and the effect, which runs a frame later.
      const seen = value;
      useEffect(() => {
        if (!Object.is(seen, value)) rerender({});
        return subscribe(() => rerender({}));
      }, []);
      return value;
    },
  };
}

/** Returns a store that is persisted in localStorage, and shared by all tabs. */
export function persistentStore<T>(name: string, initial: T): Store<T> {
  const key = `deucalion.${name}`;
  const s = store(initial);
  let stored: string | null = null; // The text that this tab has last read or written.
  const load = () => {
    try {
      const text = localStorage.getItem(key);
      if (text === stored) return;
      stored = text;
      s.set(text === null ? initial : (JSON.parse(text) as T));
    } catch {
      // The browser may block localStorage. The value then lasts only until the page is closed.
    }
  };
  load();
  addEventListener('storage', load);
  addEventListener('pageshow', load); // A page in the back/forward cache gets no storage events.
  return {
    ...s,
    get() {
      // The storage event may still be on its way, and the caller may write the value back.
      load();
      return s.get();
    },
    set(next) {
      try {
        const text = JSON.stringify(next);
        localStorage.setItem(key, text);
        stored = text;
      } catch {
        // localStorage is blocked or full. Keep the value in memory only.
      }
      s.set(next);
    },
  };
}
