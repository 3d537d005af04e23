// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Every list that is cut, by the server or by a page, says so with these components.
import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import * as f from './format';

/** The warning with which the API reports that it has applied the parameter "limit". */
export const truncationWarning = 'results truncated due to limit';

export const isTruncated = (response?: { warnings?: string[] }) => !!response?.warnings?.includes(truncationWarning);

/** Returns the warnings of a response, without the one that Truncated puts in better words. */
export const otherWarnings = (response?: { warnings?: string[] }) => response?.warnings?.filter((w) => w !== truncationWarning) ?? [];

interface TruncatedProps {
  shown: number;
  total?: number; // Undefined if the server has cut the list without counting the rest.
  noun: string; // In the plural.
  unexpected?: boolean; // Highlights the text, where the user would take the list for complete.
  children?: ComponentChildren; // The consequence, or a way to see the rest.
}

/** Says how much of a list is shown. It renders nothing if total proves the list complete. */
export function Truncated({ shown, total, noun, unexpected, children }: TruncatedProps) {
  if (total !== undefined && total <= shown) return null;
  const amount = total === undefined ? `only the first ${f.count(shown)}` : `${f.count(shown)} of ${f.count(total)}`;
  return (
    <p class={`truncated ${unexpected ? 'warn-text' : 'dim'}`}>
      Showing {amount} {noun}. {children}
    </p>
  );
}

/** Passes the first limit items to children, until the user asks for all of them. */
export function Expandable<T>({ items, limit, noun, children }: { items: T[]; limit: number; noun: string; children: (shown: T[]) => ComponentChildren }) {
  const [expanded, setExpanded] = useState(false);
  const shown = expanded ? items : items.slice(0, limit);
  return (
    <>
      {children(shown)}
      <Truncated shown={shown.length} total={items.length} noun={noun}>
        <button type="button" class="link" onClick={() => setExpanded(true)}>
          Show all
        </button>
      </Truncated>
    </>
  );
}

const maxTextLength = 200;

export const isLong = (text: string) => text.length > maxTextLength;

/** Shows the start of a long text, until the user asks for all of it. */
export function Clipped({ text }: { text: string }) {
  const [expanded, setExpanded] = useState(false);
  if (expanded || !isLong(text)) return text;
  return (
    <>
      {text.slice(0, maxTextLength)}…{' '}
      <button type="button" class="link" onClick={() => setExpanded(true)}>
        Show all
      </button>
    </>
  );
}
