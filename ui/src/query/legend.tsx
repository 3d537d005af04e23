// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The legend of a graph, and the choice of the lines that the graph shows.
import { useLayoutEffect, useMemo, useState } from 'preact/hooks';
import { commonLabels, IncrementalList, Series } from '../components';
import { FilterBox, matcher } from '../filter';
import * as f from '../format';
import { compareValues, exactValue, shortValue } from '../value';
import { color, text, type Line } from './lines';

/** Tracks which lines the user has filtered out or switched off. */
export function useSelection(all: Line[]) {
  const [off, setOff] = useState<ReadonlySet<string>>(new Set());
  const [filter, setFilter] = useState('');
  const matching = useMemo(() => {
    const has = matcher(filter);
    return filter ? all.filter((l) => has(l.id, l.metric)) : all;
  }, [all, filter]);
  const visible = useMemo(() => matching.filter((l) => !off.has(l.id)), [matching, off]);
  const showAll = () => {
    setOff(new Set());
    setFilter('');
  };
  // A selection survives a zoom or a refresh, unless it would hide the whole new result.
  useLayoutEffect(() => {
    if (all.length && !visible.length) showAll();
  }, [all]);
  const toggle = (line: Line) => {
    const next = new Set(off);
    if (!next.delete(line.id)) next.add(line.id);
    setOff(next);
  };
  const isolate = (line: Line) => {
    const isolated = visible.length === 1 && visible[0] === line;
    setOff(new Set(isolated ? [] : all.filter((l) => l !== line).map((l) => l.id)));
  };
  return { all, matching, visible, off, filter, setFilter, toggle, isolate, showAll };
}

const columns = ['last', 'mean', 'max'] as const;

interface Props {
  selection: ReturnType<typeof useSelection>;
  dark: boolean;
  onHover: (i: number | null) => void; // i is an index of the visible lines.
}

export function Legend({ selection, dark, onHover }: Props) {
  const { all, matching, visible, off, filter } = selection;
  const common = useMemo(() => commonLabels(all.map((l) => l.metric)), [all]);
  const place = useMemo(() => new Map(visible.map((l, i) => [l, i])), [visible]);
  const [by, setBy] = useState<(typeof columns)[number] | null>(null);
  const sorted = useMemo(() => (by ? matching.toSorted((a, b) => compareValues(a[by], b[by], true)) : matching), [matching, by]);
  return (
    <div class="legend">
      <div class="controls">
        {(all.length > 8 || filter) && <FilterBox hint="Filter series" text={filter} onChange={selection.setFilter} />}
        {Object.keys(common).length > 0 && (
          <span class="common">
            <span class="dim">Common labels:</span> <Series metric={common} />
          </span>
        )}
      </div>
      <div class="entry heading">
        {visible.length < all.length ? (
          <span>
            Showing {f.count(visible.length)} of {f.count(all.length)} series.{' '}
            <button type="button" class="link" onClick={selection.showAll}>
              Show all
            </button>
          </span>
        ) : (
          <span>Click: show single series. Ctrl+click: toggle series.</span>
        )}
        {columns.map((column) => (
          <button key={column} type="button" title="Sort descending" aria-pressed={by === column} onClick={() => setBy(by === column ? null : column)}>
            {column}
          </button>
        ))}
      </div>
      <IncrementalList items={sorted} step={100}>
        {(l) => (
          <button
            key={l.id}
            type="button"
            class="entry"
            aria-pressed={!off.has(l.id)}
            onClick={(e) => (e.ctrlKey || e.metaKey || e.shiftKey ? selection.toggle(l) : selection.isolate(l))}
            onPointerEnter={() => onHover(place.get(l) ?? null)}
            onPointerLeave={() => onHover(null)}
          >
            <span>
              <i class="swatch" style={{ background: color(l.color, dark) }} />
              <span class="series">{text(l.shown)}</span>
            </span>
            {columns.map((column) => (
              <span key={column} title={exactValue(l[column])}>
                {shortValue(l[column])}
              </span>
            ))}
          </button>
        )}
      </IncrementalList>
    </div>
  );
}
