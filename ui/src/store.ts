// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useEffect, useState } from 'preact/hooks';

/** An observable value that components can subscribe to. */
export interface Store<T> {
  get(): T;
  set(value: T): void;
  /** A hook that returns the value and re-renders the component when it changes. */
  use(): T;
}

export function store<T>(value: T): Store<T> {
  const subscribers = new Set<() => void>();
  return {
    get: () => value,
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
        const f = () => rerender({});
        subscribers.add(f);
        if (!Object.is(seen, value)) f();
        return () => void subscribers.delete(f);
      }, []);
      return value;
    },
  };
}

/** Returns a store that is persisted in localStorage. */
export function persistentStore<T>(name: string, initial: T): Store<T> {
  const key = `deucalion.${name}`;
  let value = initial;
  try {
    const text = localStorage.getItem(key);
    if (text !== null) value = JSON.parse(text) as T;
  } catch {
    // The browser may block localStorage. The value then lasts only until the page is closed.
  }
  const s = store(value);
  return {
    ...s,
    set(next) {
      s.set(next);
      try {
        localStorage.setItem(key, JSON.stringify(next));
      } catch {
        // localStorage is blocked or full. Keep the value in memory only.
      }
    },
  };
}
