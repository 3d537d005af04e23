// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The filter box above a list, and the syntax of its text.
import { useRef } from 'preact/hooks';
import * as f from './format';
import { useShortcut } from './hooks';
import { setQuery, useRoute } from './router';
import type { Labels } from './types';

/** Returns the filter text, which is stored in the "search" URL parameter. */
export function useSearch(): string {
  return useRoute().query.get('search') ?? '';
}

export function Search({ hint }: { hint: string }) {
  const text = useSearch();
  const field = useRef<HTMLInputElement>(null);
  useShortcut('/', 'Filter this page', () => field.current?.select());
  return (
    <input
      ref={field}
      class="search"
      type="search"
      placeholder={hint}
      aria-label={hint}
      value={text}
      onInput={(e) => setQuery({ search: e.currentTarget.value })}
      onKeyDown={(e) => e.key === 'Escape' && (setQuery({ search: '' }), e.currentTarget.blur())}
    />
  );
}

/** An entry of a list, as a filter sees it. Both texts are in lower case. */
interface Entry {
  text: string;
  labelText: string;
  labels: [name: string, value: string][];
}

const quoted = String.raw`"(?:\\.|[^"\\])*"`;
// A quote may still be open, because the list is filtered while the user types.
const termPattern = new RegExp(String.raw`(?:${quoted}?|\S)+`, 'g');
const labelPattern = new RegExp(`^(${quoted}|[^="]+)=(${quoted}|[^"]+)$`);

/** Reverses f.quote, even if the closing quote is missing. Any other text is returned as it is. */
function unquote(text: string): string {
  if (!text.startsWith('"')) return text;
  try {
    return JSON.parse(text.endsWith('"') && text !== '"' ? text : `${text}"`);
  } catch {
    return text;
  }
}

function parseTerm(term: string): (entry: Entry) => boolean {
  // Two dashes start the name of a flag.
  if (/^-[^-]/.test(term)) {
    const excluded = parseTerm(term.slice(1));
    return (entry) => !excluded(entry);
  }
  const needle = unquote(term).toLowerCase();
  const pair = labelPattern.exec(term);
  if (!pair) return (entry) => entry.text.includes(needle) || entry.labelText.includes(needle);

  const fold = (text: string) => (pair[2].startsWith('"') ? text : text.toLowerCase());
  const name = fold(unquote(pair[1]));
  const value = fold(unquote(pair[2]));
  return (entry) => {
    const named = entry.labels.filter(([k]) => fold(k) === name);
    // Without such a label, the term may be part of an expression, a URL or a flag.
    return named.length ? named.some(([, v]) => fold(v) === value) : entry.text.includes(needle);
  };
}

/**
 * Returns a predicate that reports whether an entry, given as its text and its labels, matches all
 * terms of the filter. Spaces separate the terms, except inside quotes.
 *
 *   word        The text or a label contains the word, in any case.
 *   "a phrase"  Is like a word, but can contain spaces or start with a dash.
 *   job=node    The entry has this whole label, in any case.
 *   job="node"  The entry has exactly this label. Escapes are those of PromQL.
 *   -term       The entry does not match the term.
 */
export function matcher(search: string): (text: string, ...labelSets: (Labels | undefined)[]) => boolean {
  const terms = search.match(termPattern)?.map(parseTerm);
  if (!terms) return () => true;
  return (text, ...labelSets) => {
    const labels = labelSets.flatMap((set) => Object.entries(set ?? {}));
    // A value is found both as it is shown and without escapes.
    const labelText = labels.map(([k, v]) => `${f.label(k, v)} ${v}`).join(' ');
    const entry = { text: text.toLowerCase(), labelText: labelText.toLowerCase(), labels };
    return terms.every((matches) => matches(entry));
  };
}
