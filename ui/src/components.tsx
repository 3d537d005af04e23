// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Components and helpers that several pages share.
import type { ComponentChildren } from 'preact';
import { useEffect, useId, useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';
import { APIError, hitsDenyRule, message, needsSignIn } from './api';
import { clusterStatus } from './cluster/status';
import * as f from './format';
import { useNow, type Loaded } from './hooks';
import { ErrorMessage, Message, summarize } from './message';
import { newNoticeBoard, NoticeBoard, PageNotice, PageNotices, useIsInDialog } from './notices';
import { downloadCSV, type Cell } from './query/csv';
import { href } from './router';
import { localTime } from './settings';
import { Clipped, isLong } from './truncated';
import type { Labels } from './types';
import { compareValues } from './value';

export type Tone = 'ok' | 'warn' | 'bad' | 'info' | 'dim';

export function Badge({ tone = 'dim', children, title }: { tone?: Tone; children: ComponentChildren; title?: string }) {
  return (
    <span class={`badge ${tone}`} title={title}>
      {children}
    </span>
  );
}

/** With stale, the notice says that the data after it is old, and takes the green color from that data. */
export function Notice({ tone, title, stale, children }: { tone: Tone; title?: ComponentChildren; stale?: boolean; children?: ComponentChildren }) {
  return (
    <div class={`notice ${tone}${stale ? ' stale' : ''}`} role={tone === 'bad' ? 'alert' : 'status'}>
      {title && <strong>{title}</strong>}
      {children && <div>{children}</div>}
    </div>
  );
}

/**
 * Shows a timestamp in the selected time zone. With elapsed, it shows "5s" instead, and with ago
 * "5s ago". The timestamp is then a tooltip.
 */
export function Time({ at, ago, elapsed }: { at: number | string | undefined; ago?: boolean; elapsed?: boolean }) {
  const local = localTime.use();
  const ms = typeof at === 'number' ? at : f.parseTimestamp(at);
  if (isNaN(ms)) return <span class="dim">never</span>;
  const text = f.time(ms, local);
  if (ago || elapsed) return <Elapsed ms={ms} text={text} suffix={ago ? ' ago' : ''} />;
  return <time dateTime={new Date(ms).toISOString()}>{text}</time>;
}

function Elapsed({ ms, text, suffix }: { ms: number; text: string; suffix: string }) {
  const now = useNow();
  return (
    <time dateTime={new Date(ms).toISOString()} title={text}>
      {f.age(now - ms) + suffix}
    </time>
  );
}

const escaped = (value: string) => f.quote(value).slice(1, -1);

const labelPair = (name: string, value: ComponentChildren) => (
  <>
    <span class="k">{f.labelName(name)}</span>="<span class="v">{value}</span>"
  </>
);

/** Shows labels as name="value" pairs. If onPick is set, each label that is shown whole is a button. */
export function LabelSet({ labels, without = [], onPick }: { labels: Labels; without?: string[]; onPick?: (name: string, value: string) => void }) {
  const all = Object.entries(labels).filter(([name]) => !without.includes(name));
  return (
    <span class="labels">
      {all.map(([name, value]) => {
        const shown = escaped(value);
        const text = labelPair(name, isLong(shown) ? <Clipped text={shown} /> : shown);
        return onPick && !isLong(shown) ? (
          <button type="button" class="label" key={name} title="Filter by this label" onClick={() => onPick(name, value)}>
            {text}
          </button>
        ) : (
          <span class="label" key={name}>
            {text}
          </span>
        );
      })}
    </span>
  );
}

/** Shows a series in PromQL notation. */
export function Series({ metric }: { metric: Labels }) {
  const { __name__: name, ...labels } = metric;
  if (!name && !Object.keys(labels).length) return <span class="dim">{'{}'}</span>;
  const quoted = !!name && !f.isPlainName(name);
  return (
    <span class="series">
      {quoted && '{'}
      {name && <span class="name">{f.metricName(name)}</span>}
      {Object.entries(labels).map(([k, v], i) => (
        <span key={k}>
          {i || quoted ? ', ' : '{'}
          {labelPair(k, escaped(v))}
        </span>
      ))}
      {(quoted || Object.keys(labels).length > 0) && '}'}
    </span>
  );
}

/** Returns the labels that all sets have in common, or none if there are fewer than two sets. */
export function commonLabels(sets: Labels[]): Labels {
  if (sets.length < 2) return {};
  const common = { ...sets[0] };
  for (const s of sets) {
    for (const name in common) if (s[name] !== common[name]) delete common[name];
  }
  return common;
}

/**
 * Shows the loading indicator, error or warnings of a request. After an error, the page keeps
 * showing the previous data below it. subject names the data in the error message.
 */
export function RequestStatus({ of, subject }: { of: Loaded<unknown>; subject: string }) {
  if (of.error) return <RequestError of={of} subject={subject} />;
  if (!of.data) return of.loading ? <Loading /> : null;
  return (
    <>
      <LocalAnswer of={of} />
      <Warnings of={of.warnings} />
    </>
  );
}

function RequestError({ of, subject }: { of: Loaded<unknown>; subject: string }) {
  const e = of.error;
  const connectionError = clusterStatus.use().error;
  const inDialog = useIsInDialog();
  if (needsSignIn(e)) return <AccessDenied error={e} />;
  // The banner of the page explains an error that every request has.
  if (connectionError && !inDialog && message(e) === message(connectionError)) return null;
  const notReady = e instanceof APIError && e.status === 503;
  return (
    <Notice tone={of.data ? 'warn' : 'bad'} stale={!!of.data} title={`Error fetching ${subject}${of.data ? '. The data below is stale.' : ''}`}>
      <ErrorMessage of={e} />
      {!!of.data && <>The data is from <Time at={of.at} />. </>}
      {notReady && 'See the Cluster page for the cause. '}
      {!hitsDenyRule(e) && (
        <button type="button" class="link" onClick={of.reload}>
          Retry
        </button>
      )}
    </Notice>
  );
}

/** Says, once per page, that the user lacks a password or a role. */
export function AccessDenied({ error }: { error: unknown }) {
  return (
    <PageNotice id="access">
      <Notice tone="bad" title="Access denied." stale>
        <ErrorMessage of={error} />
      </Notice>
    </PageNotice>
  );
}

/** Shows the server's warnings, each once per page. Several causes of one effect share a notice. */
export function Warnings({ of = [] }: { of?: string[] }) {
  const effectOf = (text: string) => text.split(', because ')[0];
  return [...new Set(of.map(effectOf))].map((effect) => {
    const causes = of.filter((text) => effectOf(text) === effect);
    const summary = summarize(causes.length > 1 ? effect : causes[0]);
    return (
      <PageNotice key={effect} id={summary}>
        <Notice tone="warn">
          <Message text={causes.join('\n')} summary={summary} />
        </Notice>
      </PageNotice>
    );
  });
}

/** Says, once per page, that a response came from a node without a quorum. */
export function LocalAnswer({ of }: { of?: { node?: string; local?: boolean } }) {
  if (!of?.local) return null;
  return (
    <PageNotice id="quorum">
      <Notice tone="warn" title={`No quorum: this is the local data of ${of.node}.`}>
        It may lack recent samples. The <a href={href('cluster')}>Cluster page</a> shows how to restore the quorum.
      </Notice>
    </PageNotice>
  );
}

/**
 * Names the node that answered a request. Behind a load balancer, each request of a page can reach
 * another node, so the name must come from the response that is shown.
 */
export function ServedBy({ of }: { of: { node?: string; error?: unknown } }) {
  const node = of.node || (of.error instanceof APIError && of.error.node);
  return node ? <span class="dim served-by">Served by {node}</span> : null;
}

export function Loading() {
  return (
    <div class="waiting" role="status">
      Loading…
    </div>
  );
}

export function Empty({ title, children }: { title: string; children?: ComponentChildren }) {
  return (
    <div class="empty">
      <strong>{title}</strong>
      {children && <p>{children}</p>}
    </div>
  );
}

/** A group of buttons of which exactly one is selected. Each can show a count. */
export function SegmentedControl<T extends string>(p: {
  label: string;
  options: { value: T; text: ComponentChildren; count?: number; tone?: Tone }[];
  value: T;
  onChange: (value: T) => void;
}) {
  return (
    <div class="choice" role="group" aria-label={p.label}>
      {p.options.map((o) => (
        <button key={o.value} type="button" aria-pressed={o.value === p.value} onClick={() => p.onChange(o.value)}>
          {o.tone && <i class={`dot ${o.tone}`} />}
          {o.text}
          {o.count !== undefined && <span class="count">{f.count(o.count)}</span>}
        </button>
      ))}
    </div>
  );
}

/** Renders a long list in batches of step items as the user scrolls. */
export function IncrementalList<T>({ items, step = 200, children }: { items: T[]; step?: number; children: (item: T, i: number) => ComponentChildren }) {
  const [shown, setShown] = useState(step);
  const end = useRef<HTMLButtonElement>(null);
  const more = items.length > shown;
  useEffect(() => {
    if (!end.current) return;
    const o = new IntersectionObserver((e) => e[0].isIntersecting && setShown((n) => n + step), { rootMargin: '1200px' });
    o.observe(end.current);
    return () => o.disconnect();
  }, [more, shown]);
  return (
    <>
      {items.slice(0, shown).map(children)}
      {more && (
        <button ref={end} type="button" class="more" onClick={() => setShown(shown + step)}>
          {f.count(items.length - shown)} more
        </button>
      )}
    </>
  );
}

export interface Column<T> {
  name: string;
  cell: (row: T) => ComponentChildren;
  sort?: (row: T) => string | number;
  right?: boolean;
  wide?: boolean;
  class?: string;
}

const order = new Intl.Collator('en', { numeric: true });

/**
 * A table that renders its rows in batches, and sorts them when a column header is clicked. With
 * stacked, a narrow screen wraps the cells of each row instead of scrolling.
 */
export function Table<T>(p: { columns: Column<T>[]; rows: T[]; id: (row: T, i: number) => string | number; label: string; step?: number; stacked?: boolean }) {
  const [by, setBy] = useState<[column: number, down: boolean] | null>(null);
  const [shown, setShown] = useState(p.step ?? 200);
  const end = useRef<HTMLTableRowElement>(null);
  const rows = useMemo(() => {
    const value = by && p.columns[by[0]].sort;
    if (!by || !value) return p.rows;
    const sign = by[1] ? -1 : 1;
    return p.rows.toSorted((a, b) => {
      const x = value(a);
      const y = value(b);
      return typeof x === 'number' && typeof y === 'number' ? compareValues(x, y, by[1]) : sign * order.compare(String(x), String(y));
    });
  }, [p.rows, by]);
  const more = rows.length > shown;
  useEffect(() => {
    if (!end.current) return;
    const o = new IntersectionObserver((e) => e[0].isIntersecting && setShown((n) => n + 500), { rootMargin: '1500px' });
    o.observe(end.current);
    return () => o.disconnect();
  }, [more, shown]);
  return (
    <div class="scroll" tabIndex={0} role="region" aria-label={p.label}>
      <table class={p.stacked ? 'stacked' : undefined}>
        <thead>
          <tr>
            {p.columns.map((c, i) => {
              const on = by?.[0] === i;
              return (
                <th key={c.name} class={[c.right && 'right', c.wide && 'wide'].filter(Boolean).join(' ')} aria-sort={on ? (by[1] ? 'descending' : 'ascending') : undefined}>
                  {c.sort ? (
                    <button type="button" onClick={() => setBy(on && by[1] !== !!c.right ? null : [i, on ? !by[1] : !!c.right])}>
                      {c.name}
                      <span class="arrow" aria-hidden="true">
                        {on ? (by[1] ? '↓' : '↑') : ''}
                      </span>
                    </button>
                  ) : (
                    c.name
                  )}
                </th>
              );
            })}
          </tr>
        </thead>
        <tbody>
          {rows.slice(0, shown).map((row, i) => (
            <tr key={p.id(row, i)}>
              {p.columns.map((c) => (
                <td key={c.name} data-column={p.stacked ? c.name : undefined} class={[c.right && 'right', c.wide && 'wide', c.class].filter(Boolean).join(' ')}>
                  {c.cell(row)}
                </td>
              ))}
            </tr>
          ))}
          {more && (
            <tr ref={end}>
              <td colSpan={p.columns.length} class="dim">
                {f.count(rows.length - shown)} more
              </td>
            </tr>
          )}
        </tbody>
      </table>
    </div>
  );
}

/** A button that saves a table as a CSV file. rows returns the header, followed by the data. */
export function ExportCSV({ file, rows }: { file: string; rows: () => Iterable<Cell[]> }) {
  return (
    <button type="button" class="small" onClick={() => downloadCSV(file, rows())}>
      Export CSV
    </button>
  );
}

export function Check({ store, children }: { store: { use(): boolean; set(v: boolean): void }; children: ComponentChildren }) {
  return (
    <label class="check">
      <input type="checkbox" checked={store.use()} onChange={(e) => store.set(e.currentTarget.checked)} />
      {children}
    </label>
  );
}

/** A button that opens a dropdown panel. Escape or a click outside closes the panel. */
export function Menu(p: { label: ComponentChildren; title: string; class?: string; children: (close: () => void) => ComponentChildren }) {
  const [open, setOpen] = useState(false);
  const box = useRef<HTMLDivElement>(null);
  const id = useId();
  useEffect(() => {
    if (!open) return;
    const onPointerDown = (e: Event) => !box.current?.contains(e.target as Node) && setOpen(false);
    const esc = (e: KeyboardEvent) => {
      if (e.key !== 'Escape') return;
      setOpen(false);
      box.current?.querySelector('button')?.focus();
    };
    document.addEventListener('pointerdown', onPointerDown);
    document.addEventListener('keydown', esc);
    return () => {
      document.removeEventListener('pointerdown', onPointerDown);
      document.removeEventListener('keydown', esc);
    };
  }, [open]);
  return (
    <div class={`menu ${p.class ?? ''}`} ref={box}>
      <button type="button" class="quiet" title={p.title} aria-expanded={open} aria-controls={id} onClick={() => setOpen(!open)}>
        {p.label}
      </button>
      {open && (
        <div class="panel" id={id}>
          {p.children(() => setOpen(false))}
        </div>
      )}
    </div>
  );
}

/** Shows a dialog and keeps the focus in it. The returned function closes it and returns the focus. */
function openModal(dialog: HTMLDialogElement): () => void {
  dialog.showModal();
  // The browser drops the focus when its element is disabled or removed, as a pressed button often is.
  const observer = new MutationObserver(() => {
    const focused = document.activeElement;
    if (!dialog.contains(focused) || focused?.matches(':disabled')) dialog.focus();
  });
  observer.observe(dialog, { subtree: true, childList: true, attributeFilter: ['disabled'] });
  return () => {
    observer.disconnect();
    dialog.close();
  };
}

/** A modal dialog. Escape closes it, and so does a click that both begins and ends outside. */
export function Dialog({ title, onClose, children }: { title: string; onClose: () => void; children: ComponentChildren }) {
  const box = useRef<HTMLDialogElement>(null);
  const id = useId();
  const board = useMemo(newNoticeBoard, []);
  useLayoutEffect(() => openModal(box.current!), []);
  // The event also follows the removal of this dialog, when onClose could close the next one.
  const closed = (e: Event) => (e.target as Element).isConnected && onClose();
  return (
    <dialog ref={box} aria-labelledby={id} closedby="any" onClose={closed}>
      <NoticeBoard value={board}>
        <div class="inside">
          <h2 id={id}>{title}</h2>
          <PageNotices />
          {children}
        </div>
      </NoticeBoard>
    </dialog>
  );
}

export function Copy({ text, label = 'Copy' }: { text: string; label?: string }) {
  const [done, setDone] = useState(false);
  useEffect(() => {
    if (!done) return;
    const t = setTimeout(() => setDone(false), 1500);
    return () => clearTimeout(t);
  }, [done]);
  const copy = async () => {
    if (navigator.clipboard) await navigator.clipboard.writeText(text);
    else copyWithExecCommand(text); // The Clipboard API is unavailable over plain HTTP.
    setDone(true);
  };
  return (
    <button type="button" class="small" onClick={copy}>
      {done ? 'Copied' : label}
    </button>
  );
}

function copyWithExecCommand(text: string) {
  const area = document.createElement('textarea');
  area.value = text;
  document.body.append(area);
  area.select();
  document.execCommand('copy');
  area.remove();
}

/** A labelled number in a list of the class "figures". */
export function Figure({ name, value }: { name: string; value: ComponentChildren }) {
  return (
    <div>
      <dt>{name}</dt>
      <dd>{value}</dd>
    </div>
  );
}

/** Shows name and value pairs, one per line. */
export function DescriptionList({ of }: { of: [name: string, value: ComponentChildren][] }) {
  return (
    <dl class="facts">
      {of.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}
