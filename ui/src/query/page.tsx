// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useRef } from 'preact/hooks';
import { useShortcut } from '../hooks';
import { currentQuery, go, href, useRoute } from '../router';
import { QueryPanel } from './panel';
import { decode, emptyPanel, encode, type Panel } from './panels';

/** The Query page. Its state is stored in the URL, so the browser's back button undoes a change. */
export default function QueryPage() {
  const panels = decode(useRoute().query);
  // Stable keys let a panel keep its unsubmitted text when an earlier panel is removed.
  const ids = useRef<number[]>([]);
  const next = useRef(0);
  while (ids.current.length < panels.length) ids.current.push(next.current++);
  ids.current.length = panels.length;

  const update = (edit: (current: Panel[]) => Panel[]) => go(href('query', encode(edit(decode(currentQuery())))));
  // An editor takes the focus if the user has added its panel, or if the page opens without a query.
  const focused = useRef(panels[0].expr ? null : ids.current[0]);
  const add = (p: Panel) => {
    focused.current = next.current;
    update((all) => [...all, p]);
  };
  useShortcut('n', 'Add query', () => add(emptyPanel));
  return (
    <>
      <h1 class="sr">Query</h1>
      {panels.map((p, i) => (
        <QueryPanel
          key={ids.current[i]}
          panel={p}
          number={i + 1}
          autofocus={ids.current[i] === focused.current}
          onChange={(change) => update((all) => all.with(i, { ...all[i], ...change }))}
          onCopy={(change) => add({ ...p, ...change })}
          onRemove={
            panels.length > 1
              ? () => {
                  ids.current.splice(i, 1);
                  update((all) => all.toSpliced(i, 1));
                }
              : undefined
          }
        />
      ))}
      <div>
        <button type="button" class="btn" onClick={() => add(emptyPanel)}>
          Add query
        </button>
      </div>
    </>
  );
}
