// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The filter box above a list. Its syntax is in matcher.ts.
import type { Ref } from 'preact';
import { useId, useRef } from 'preact/hooks';
import { useShortcut } from './hooks';
import { parseFilter, withLabel } from './matcher';
import { currentQuery, setQuery, useRoute } from './router';

export { matcher } from './matcher';

/** Returns the filter text, which is stored in the "search" URL parameter. */
export function useSearch(): string {
  return useRoute().query.get('search') ?? '';
}

/** Narrows the filter of the page to the entries that have the given label. */
export function filterByLabel(name: string, value: string) {
  const search = currentQuery().get('search') ?? '';
  setQuery({ search: withLabel(search, name, value) });
}

/** The filter of a whole page. */
export function Search({ hint }: { hint: string }) {
  const field = useRef<HTMLInputElement>(null);
  useShortcut('/', 'Filter this page', () => field.current?.select());
  return <FilterBox hint={hint} text={useSearch()} onChange={(search) => setQuery({ search })} field={field} />;
}

/** A field for a filter, which says if a term is invalid. */
export function FilterBox({ hint, text, onChange, field }: { hint: string; text: string; onChange: (text: string) => void; field?: Ref<HTMLInputElement> }) {
  const { error } = parseFilter(text);
  const errorID = useId();
  return (
    <span class="filter-box">
      <input
        ref={field}
        type="search"
        placeholder={hint}
        aria-label={hint}
        aria-invalid={!!error}
        aria-describedby={error && errorID}
        value={text}
        onInput={(e) => onChange(e.currentTarget.value)}
        onKeyDown={(e) => e.key === 'Escape' && (onChange(''), e.currentTarget.blur())}
      />
      {error && (
        <span id={errorID} class="bad-text" role="status">
          {error}
        </span>
      )}
    </span>
  );
}
