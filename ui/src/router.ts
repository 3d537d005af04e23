// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { store } from './store';

/** The base URL of all pages, including any path prefix added by the server or a proxy. */
export const base = new URL('.', location.href);

const currentURL = store(location.href);
addEventListener('popstate', () => currentURL.set(location.href));

export interface Route {
  page: string; // The path relative to base, such as "alerts".
  query: URLSearchParams;
}

export function useRoute(): Route {
  const url = new URL(currentURL.use());
  return { page: url.pathname.slice(base.pathname.length), query: url.searchParams };
}

/**
 * Returns the query parameters as they are now. An update must start from these, because another
 * update may have changed the URL since the caller's last render.
 */
export const currentQuery = () => new URLSearchParams(location.search);

export function href(page: string, query?: Record<string, string> | URLSearchParams): string {
  const text = new URLSearchParams(query).toString();
  return base.pathname + page + (text && `?${text}`);
}

/** Navigates to a URL without reloading the document. */
export function go(to: string, replace = false) {
  const url = new URL(to, base).href;
  if (url === location.href) return;
  if (replace) history.replaceState(null, '', url);
  else history.pushState(null, '', url);
  currentURL.set(url);
}

/**
 * Updates query parameters without adding a history entry. An empty value removes the parameter.
 */
export function setQuery(change: Record<string, string>) {
  const url = new URL(location.href);
  for (const [name, value] of Object.entries(change)) {
    if (value) url.searchParams.set(name, value);
    else url.searchParams.delete(name);
  }
  go(url.href, true);
}

/** Intercepts clicks on links to the given pages, so that they navigate without a full reload. */
export function followLinks(pages: ReadonlySet<string>) {
  document.addEventListener('click', (e) => {
    const a = (e.target as Element).closest?.('a');
    if (!a || e.defaultPrevented || e.button !== 0 || e.metaKey || e.ctrlKey || e.shiftKey || e.altKey) return;
    const url = new URL(a.href, location.href);
    if (a.target || a.hasAttribute('download') || url.origin !== base.origin || !url.pathname.startsWith(base.pathname)) return;
    if (!pages.has(url.pathname.slice(base.pathname.length))) return;
    e.preventDefault();
    if (url.pathname !== location.pathname) scrollTo(0, 0);
    go(url.href);
  });
}
