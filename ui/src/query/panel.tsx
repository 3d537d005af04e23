// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { call, message } from '../api';
import { Loading, Menu, Notice } from '../components';
import { LinkProblems } from '../input';
import { LoadError, useLazy } from '../lazy';
import { keepHistory, queryHistory, addToHistory } from '../settings';
import { Editor } from './editor';
import { GraphTab } from './graph';
import type { Panel, Tab } from './panels';
import { commentsOf } from './promql-text';
import { TableTab, type TabProps } from './table';

interface Props {
  panel: Panel;
  number: number;
  autofocus: boolean;
  onChange: (change: Partial<Panel>) => void;
  onCopy: (change: Partial<Panel>) => void;
  onRemove?: () => void;
}

const loadExplain = () => import('./explain');

// Most visits never open the tree view, so its code is not part of the first download.
function Explain(props: TabProps & Pick<Props, 'onCopy'>) {
  const { module, failed } = useLazy(loadExplain);
  if (failed) return <LoadError subject="the explanation" />;
  return module ? <module.Explain {...props} /> : <Loading />;
}

const tabNames: [Tab, string][] = [['table', 'Table'], ['graph', 'Graph'], ['explain', 'Explain']];

export function QueryPanel({ panel, number, autofocus, onChange, onCopy, onRemove }: Props) {
  // The editor is uncontrolled: it reports edits through onChange, and replaceText overwrites its
  // contents.
  const text = useRef(panel.expr);
  const [content, setContent] = useState({ text: panel.expr });
  const [formatError, setFormatError] = useState('');
  const edited = (expr: string) => {
    text.current = expr;
    setFormatError('');
  };
  const replaceText = (expr: string) => {
    edited(expr);
    setContent({ text: expr });
  };
  const [runCount, setRunCount] = useState(0); // Incremented to rerun an unchanged query.
  useLayoutEffect(() => {
    if (panel.expr !== text.current.trim()) replaceText(panel.expr);
  }, [panel.expr]);

  // Every change to the panel also submits the current text of the editor.
  const run = (change: Partial<Panel> = {}) => {
    const expr = text.current.trim();
    addToHistory(expr);
    setRunCount((t) => t + 1);
    onChange({ expr, ...change });
  };
  const format = async () => {
    const query = text.current;
    if (!query.trim()) return;
    const { before, after, inside } = commentsOf(query);
    if (inside) return setFormatError(`Formatting would delete the comment "${inside}". Move it above or below the expression.`);
    // The response is obsolete if the user has typed on in the meantime.
    try {
      const { data } = await call<string>('/format_query', { query }, { method: 'POST' });
      if (text.current === query) replaceText(before + data + after);
    } catch (e) {
      if (text.current === query) setFormatError(message(e));
    }
  };
  const props = { panel, runCount, onChange: run };
  // The key discards the tree of the previous expression.
  const explain = <Explain key={panel.expr} {...props} onCopy={onCopy} />;
  return (
    <section class="card query" aria-label={`Query ${number}`}>
      <form
        class="expression"
        onSubmit={(e) => {
          e.preventDefault();
          run();
        }}
      >
        <Editor content={content} onChange={edited} onRun={run} autofocus={autofocus} label={`Expression ${number}`} />
        <div class="row">
          <button class="btn main">Execute</button>
          <button type="button" class="btn" onClick={format}>
            Format
          </button>
          <History
            onPick={(expr) => {
              replaceText(expr);
              run();
            }}
          />
          <Menu title="Show query options" label={<><span class="sr">Show query options</span><span aria-hidden="true">⋯</span></>}>
            {(close) => (
              <div class="actions" onClick={close}>
                <button type="button" class="quiet" onClick={() => onCopy({ expr: text.current })}>
                  Duplicate query
                </button>
                <button type="button" class="quiet" onClick={() => run({ tree: !panel.tree })}>
                  {panel.tree ? 'Hide tree view' : 'Show tree view'}
                </button>
                {onRemove && (
                  <button type="button" class="quiet" onClick={onRemove}>
                    Remove query
                  </button>
                )}
              </div>
            )}
          </Menu>
        </div>
      </form>
      <LinkProblems of={panel.linkProblems ?? []} />
      {formatError && (
        <Notice tone="bad" title="Error formatting query">
          {formatError}
        </Notice>
      )}
      {panel.tree && panel.tab !== 'explain' && panel.expr && explain}
      <div class="tabs" role="tablist" aria-label="Result">
        {tabNames.map(([tab, name]) => (
          <button
            key={tab}
            type="button"
            role="tab"
            aria-selected={tab === panel.tab}
            tabIndex={tab === panel.tab ? 0 : -1}
            onClick={() => run({ tab })}
            onKeyDown={(e) => {
              const move = { ArrowRight: 1, ArrowLeft: -1 }[e.key];
              if (!move) return;
              const i = (tabNames.findIndex(([t]) => t === tab) + move + tabNames.length) % tabNames.length;
              (e.currentTarget.parentElement!.children[i] as HTMLElement).focus();
              run({ tab: tabNames[i][0] });
            }}
          >
            {name}
          </button>
        ))}
      </div>
      <div role="tabpanel" aria-label={tabNames.find(([t]) => t === panel.tab)![1]}>
        {panel.tab === 'table' && <TableTab {...props} />}
        {panel.tab === 'graph' && <GraphTab {...props} />}
        {panel.tab === 'explain' && explain}
      </div>
    </section>
  );
}

function History({ onPick }: { onPick: (expr: string) => void }) {
  const all = queryHistory.use();
  const [filter, setFilter] = useState('');
  if (!keepHistory.use() || !all.length) return null;
  const found = all.filter((e) => e.toLowerCase().includes(filter.toLowerCase()));
  return (
    <Menu title="Query history" label="History ▾">
      {(close) => (
        <div class="history">
          <div class="row">
            <input type="search" placeholder="Filter history" aria-label="Filter history" value={filter} onInput={(e) => setFilter(e.currentTarget.value)} />
            <button type="button" class="small" onClick={() => (queryHistory.set([]), close())}>
              Clear
            </button>
          </div>
          <ul>
            {found.map((expr) => (
              <li key={expr}>
                <button type="button" class="quiet mono" onClick={() => (close(), onPick(expr))}>
                  {expr}
                </button>
              </li>
            ))}
          </ul>
        </div>
      )}
    </Menu>
  );
}
