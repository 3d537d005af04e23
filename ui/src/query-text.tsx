// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useState } from 'preact/hooks';

export const shorten = (text: string) => (text.length > 300 ? `${text.slice(0, 300)}…` : text);

/** Shows a query of any length. It is no link, because the Query page would run an expensive query again. */
export function QueryText({ text, detail }: { text: string; detail?: string }) {
  const [expanded, setExpanded] = useState(false);
  const shown = expanded ? text : shorten(text);
  return (
    <>
      <code class="query-text">{shown}</code>
      {detail && <span class="dim">{detail}</span>}{' '}
      {shown !== text && (
        <button type="button" class="link" onClick={() => setExpanded(true)}>
          Show all
        </button>
      )}
    </>
  );
}
