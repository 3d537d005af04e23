// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The choice of a scrape pool, which the Target health and Service discovery pages share.
import { useMemo, useRef } from 'preact/hooks';
import * as f from '../format';
import { useData, type Loaded } from '../hooks';
import { Badge, Notice, RequestStatus, Table, Time, type Column } from '../components';
import { matcher, useSearch } from '../filter';
import { href, setQuery, useRoute } from '../router';
import type { DiscoveryError, Target, Targets } from '../types';
import { ReloadNotice } from './reload';

/** The targets of several pools are loaded together only if there are at most this many. */
const maxTargetsOfAllPools = 500;

/** More errors than this would push the targets off the screen. */
const maxErrors = 5;

export interface PoolCounts {
  name: string;
  up: number;
  down: number;
  unknown: number;
  active: number;
  dropped: number;
  discovered: number;
}
export type Count = Exclude<keyof PoolCounts, 'name'>;

export interface Pools {
  counts: Loaded<Targets>;
  list?: Loaded<Targets>; // Undefined while no targets are requested.
  all: PoolCounts[];
  errors: DiscoveryError[]; // Of the selected pool, or else of all.
  selected: string; // Empty for all pools.
  listedPool?: string; // The pool of the list, unless that has all pools.
  overview: boolean; // The pools are shown instead of their targets.
  paused: boolean; // The list is not refreshed.
  listed: Count;
  total(count: Count): number | undefined; // Of the selected pool, or else of all.
}

function poolCounts(data: Targets | undefined): PoolCounts[] {
  const active = new Map(Object.entries(data?.activeTargetCounts ?? {}));
  const droppedByPool = new Map(Object.entries(data?.droppedTargetCounts ?? {}));
  return [...new Set([...active.keys(), ...droppedByPool.keys()])].sort().map((name) => {
    const { up, down, unknown } = active.get(name) ?? { up: 0, down: 0, unknown: 0 };
    const dropped = droppedByPool.get(name) ?? 0;
    return { name, up, down, unknown, dropped, active: up + down + unknown, discovered: up + down + unknown + dropped };
  });
}

/** The parameters that select the targets of a list. */
interface ListFilter {
  state?: 'any' | 'active' | 'dropped';
  health?: Target['health'];
  scrapePool?: string;
}

/**
 * Replaces each count that the list determines with that of the list, so that a summary never
 * contradicts the rows below it. The other counts come from another request, at another time.
 */
function recount(counted: PoolCounts[], list: Targets, { state, health, scrapePool }: ListFilter): PoolCounts[] {
  const pools = new Map(counted.map((p) => [p.name, { ...p }]));
  const covered = [...pools.values()].filter((p) => !scrapePool || p.name === scrapePool);
  const healths = health ? [health] : (['up', 'down', 'unknown'] as const);
  for (const p of covered) {
    if (state !== 'dropped') healths.forEach((h) => (p[h] = 0));
    if (state !== 'active') p.dropped = list.droppedTargetCounts?.[p.name] ?? 0;
  }
  for (const { scrapePool: name, health } of list.activeTargets) {
    if (!pools.has(name)) pools.set(name, { name, up: 0, down: 0, unknown: 0, active: 0, dropped: 0, discovered: 0 });
    pools.get(name)![health]++;
  }
  for (const p of pools.values()) {
    // Targets that have changed their health between the requests must not count twice.
    p.active = health ? Math.max(p.active, p[health]) : p.up + p.down + p.unknown;
    p.discovered = p.active + p.dropped;
  }
  return [...pools.values()];
}

/**
 * Loads the number of targets with the given state in each pool, and the targets of the selected
 * pool. filter narrows the targets to those that the count named by listed describes.
 */
export function usePools(state: 'active' | 'any', listed: Count, filter: ListFilter, every: number): Pools {
  const { query } = useRoute();
  const counts = useData<Targets>('/targets', { state, countsOnly: true }, every);
  const counted = useMemo(() => poolCounts(counts.data), [counts.data]);
  const selected = query.get('pool') ?? query.get('scrapePool') ?? '';
  const sum = (pools: PoolCounts[], count: Count) => pools.reduce((n, p) => n + (!selected || p.name === selected ? p[count] : 0), 0);

  // The margin keeps the view from switching back and forth when the total is near the limit.
  const wasLarge = useRef<Count | null>(null);
  const limit = maxTargetsOfAllPools * (wasLarge.current === listed ? 0.8 : 1);
  const large = !selected && sum(counted, listed) > limit;
  wasLarge.current = large ? listed : null;

  const nonEmpty = counted.filter((p) => p[listed] > 0);
  const scrapePool = selected || (large && nonEmpty.length === 1 ? nonEmpty[0].name : undefined);
  const paused = large && !scrapePool && query.has('all');
  const overview = large && !scrapePool && !paused;
  // Without the counts, a list of the targets that are down would seem to be the whole pool.
  const requested = counts.data ? !overview : !!selected && !!counts.error;
  const listFilter = { state, ...filter, scrapePool };
  const list = useData<Targets>(requested ? '/targets' : null, listFilter, paused ? 0 : every);
  const all = useMemo(() => (list.data ? recount(counted, list.data, listFilter) : counted), [counted, list.data]);
  const total = (count: Count) => counts.data && sum(all, count);
  const errors = (counts.data?.discoveryErrors ?? []).filter((e) => !selected || e.scrapePool === selected);
  return { counts, list: requested ? list : undefined, all, errors, selected, listedPool: scrapePool, overview, paused, listed, total };
}

export function PoolSelect({ pools: { all, selected }, describe }: { pools: Pools; describe: (pool: PoolCounts) => string }) {
  if (all.length < 2 && !selected) return null;
  return (
    <select aria-label="Scrape pool" value={selected} onChange={(e) => setQuery({ pool: e.currentTarget.value, scrapePool: '', all: '' })}>
      <option value="">All scrape pools</option>
      {selected && !all.some((p) => p.name === selected) && <option>{selected}</option>}
      {all.map((p) => (
        <option key={p.name} value={p.name}>
          {p.name} ({describe(p)})
        </option>
      ))}
    </select>
  );
}

type CountColumns = [title: string, count: Count][];

/** Shows the state of the requests, the errors of discovery, and the table of pools if there are too many targets to list. */
export function PoolOverview({ pools, columns }: { pools: Pools; columns: CountColumns }) {
  const { counts, list } = pools;
  return (
    <>
      <RequestStatus of={list && !counts.error ? list : counts} subject="targets" />
      <ReloadNotice />
      <DiscoveryErrors errors={pools.errors} />
      {pools.paused && list?.data && (
        <p class="dim">
          The list of all pools is from <Time at={list.at} ago />, and is not refreshed automatically.{' '}
          <button type="button" class="link" onClick={list.reload}>
            Refresh
          </button>
        </p>
      )}
      {pools.overview && <PoolTable pools={pools} columns={columns} />}
    </>
  );
}

function DiscoveryErrors({ errors }: { errors: DiscoveryError[] }) {
  const others = new Set(errors.slice(maxErrors).map((e) => e.scrapePool));
  return (
    <>
      {errors.slice(0, maxErrors).map((e) => (
        <Notice key={`${e.scrapePool} ${e.error}`} tone="bad" title={`Scrape pool ${e.scrapePool} may lack targets on ${e.nodes.join(', ')}`}>
          {e.error}
        </Notice>
      ))}
      {others.size > 0 && (
        <Notice tone="bad" title="More discovery errors">
          Select a pool to see its errors: {[...others].join(', ')}
        </Notice>
      )}
    </>
  );
}

function PoolTable({ pools, columns }: { pools: Pools; columns: CountColumns }) {
  const { page, query } = useRoute();
  const search = useSearch();
  const has = matcher(search);
  const link = (change: Record<string, string>) => href(page, { ...Object.fromEntries(query), ...change });
  const unfiltered = pools.listed === 'discovered'; // Includes the pools that discover nothing.
  const rows = pools.all.filter((p) => (unfiltered || p[pools.listed] > 0) && has(p.name));
  if (columns.some(([, count]) => count === 'down')) rows.sort((a, b) => b.down - a.down);
  const numbers = columns.map<Column<PoolCounts>>(([name, count]) => ({
    name,
    right: true,
    sort: (p) => p[count],
    cell: (p) => (count === 'down' && p.down ? <Badge tone="bad">{f.count(p.down)}</Badge> : f.count(p[count])),
  }));
  return (
    <section class="card pools">
      <header>
        <h2>Scrape pools</h2>
        <span class="dim">{rows.length ? 'Select a pool to see its targets.' : 'No pool name matches the filter.'}</span>
        <a href={link({ all: '1' })}>
          {search ? 'Search' : 'Load'} all {f.count(pools.total(pools.listed) ?? 0)} targets
        </a>
      </header>
      <Table<PoolCounts>
        label="Scrape pools"
        rows={rows}
        id={(p) => p.name}
        columns={[...numbers, { name: 'Scrape pool', wide: true, sort: (p) => p.name, cell: (p) => <a href={link({ pool: p.name })}>{p.name}</a> }]}
      />
    </section>
  );
}
