// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useMemo, useState } from 'preact/hooks';
import { clusterStatus } from '../cluster/status';
import * as f from '../format';
import { useData } from '../hooks';
import { Badge, Notice, SegmentedControl, Dialog, Empty, IncrementalList, LabelSet, ServedBy, RequestStatus, Time, Loading, type Tone } from '../components';
import { filterByLabel, matcher, Search, useSearch } from '../filter';
import { LinkProblems } from '../input';
import { LinkReader } from '../link';
import { setQuery, useRoute } from '../router';
import type { Target } from '../types';
import { PoolOverview, PoolSelect, usePools, type PoolCounts } from './pools';
import { Yaml } from './yaml';

type Health = 'all' | Target['health'];
const tones: Record<Target['health'], Tone> = { up: 'ok', down: 'bad', unknown: 'dim' };
const order: Target['health'][] = ['down', 'unknown', 'up'];

export default function TargetsPage() {
  const search = useSearch();
  const link = new LinkReader(useRoute().query);
  const health = link.choice('health', order);
  const pools = usePools('active', health ?? 'active', { health }, 10_000);
  const all = pools.list?.data?.activeTargets;
  const groups = useMemo(() => {
    const has = matcher(search);
    const found = new Map<string, Target[]>();
    for (const t of all ?? []) {
      if (health && t.health !== health) continue;
      if (search && !has(`${t.scrapePool} ${t.scrapeUrl} ${t.node} ${t.lastError}`, t.labels)) continue;
      if (!found.has(t.scrapePool)) found.set(t.scrapePool, []);
      found.get(t.scrapePool)!.push(t);
    }
    for (const targets of found.values()) targets.sort((a, b) => order.indexOf(a.health) - order.indexOf(b.health));
    return [...found];
  }, [all, search, health]);
  const none = pools.total('active') === 0;
  return (
    <>
      <div class="head">
        <h1>Target health</h1>
        <SegmentedControl<Health>
          label="Health"
          value={health ?? 'all'}
          onChange={(v) => setQuery({ health: v === 'all' ? '' : v })}
          options={[
            { value: 'all', text: 'All', count: pools.total('active') },
            { value: 'down', text: 'Down', count: pools.total('down'), tone: 'bad' },
            { value: 'unknown', text: 'Unknown', count: pools.total('unknown') },
            { value: 'up', text: 'Up', count: pools.total('up'), tone: 'ok' },
          ]}
        />
        <PoolSelect pools={pools} describe={(p) => (p.down ? `${f.count(p.down)} down` : `${f.count(p.up)} of ${f.count(p.active)} up`)} />
        <Search hint={pools.overview ? 'Filter by pool' : 'Filter by endpoint, labels or node'} />
        <ServedBy of={pools.list ?? pools.counts} />
      </div>
      <LinkProblems of={link.problems} />
      <WaitingTargets />
      <PoolOverview pools={pools} columns={[['Down', 'down'], ['Unknown', 'unknown'], ['Up', 'up']]} />
      {all && !groups.length && none && !pools.errors.length && (
        <Empty title="No targets">
          Check scrape_configs in the configuration. The Service discovery page shows targets that relabeling dropped.
        </Empty>
      )}
      {all && !groups.length && !none && <Empty title="No matching targets" />}
      <IncrementalList items={groups} step={20}>
        {([name, targets]) => <Pool key={name} name={name} targets={targets} health={health} counts={pools.all.find((p) => p.name === name)} />}
      </IncrementalList>
    </>
  );
}

/** Explains why targets stay unknown while nodes store many first scrapes. */
function WaitingTargets() {
  const nodes = clusterStatus.use().data?.nodes.filter((n) => n.role !== 'unreachable' && n.waiting_targets) ?? [];
  const total = nodes.reduce((sum, n) => sum + n.waiting_targets!, 0);
  if (!total) return null;
  return (
    <Notice tone="info" title={`${f.plural(total, 'target is', 'targets are')} waiting for the first scrape to be stored`}>
      {nodes.map((n) => `${f.count(n.waiting_targets!)} on ${n.id}`).join(', ')}. New series take much CPU time, so new targets take
      turns. Their health is unknown until then.
    </Notice>
  );
}

/**
 * Gives each target a key that stays the same when it moves to another node. Targets that differ
 * only in a redacted secret are told apart by their order.
 */
function withKeys(targets: Target[]): { key: string; target: Target }[] {
  const seen = new Map<string, number>();
  return targets.map((target) => {
    const id = `${target.scrapeUrl} ${f.selector(target.labels)}`;
    seen.set(id, (seen.get(id) ?? 0) + 1);
    return { key: `${id} ${seen.get(id)}`, target };
  });
}

/** health is set if only the targets with that health are listed. */
function Pool({ name, targets, health, counts }: { name: string; targets: Target[]; health?: Target['health']; counts?: PoolCounts }) {
  const rows = useMemo(() => withKeys(targets), [targets]);
  const [config, setConfig] = useState(false);
  return (
    <section class="card targets">
      <header>
        <h2>{name}</h2>
        {counts && (
          <Badge tone={health === 'down' || health === 'unknown' ? tones[health] : counts.up === counts.active ? 'ok' : 'bad'}>
            {f.count(counts[health ?? 'up'])} of {f.count(counts.active)} {health ?? 'up'}
          </Badge>
        )}
        <button type="button" class="link end" onClick={() => setConfig(true)}>
          Configuration
        </button>
      </header>
      <IncrementalList items={rows} step={100}>
        {({ key, target }) => <Row key={key} target={target} />}
      </IncrementalList>
      {config && <PoolConfig name={name} onClose={() => setConfig(false)} />}
    </section>
  );
}

function Row({ target: t }: { target: Target }) {
  return (
    <details class="target">
      <summary>
        <Badge tone={tones[t.health]}>{t.health}</Badge>
        <span class="mono url">{t.scrapeUrl}</span>
        <LabelSet labels={t.labels} without={['job']} />
        <span class="last">
          <span title={`Node that scrapes this target: ${t.node}`}>{t.node && `by ${t.node}`}</span>
          <span title="Last target scrape">
            <Time at={t.lastScrape} ago />
          </span>
          <span title="Duration of last target scrape">took {f.took(t.lastScrapeDuration)}</span>
        </span>
        {t.lastError && <span class="bad-text error">{t.lastError}</span>}
      </summary>
      <div class="more-about">
        <p class="row">
          <a href={t.globalUrl} rel="noreferrer">
            {t.globalUrl}
          </a>
          <span class="dim">
            Scrape interval {t.scrapeInterval}, scrape timeout {t.scrapeTimeout}
            {t.node && `, scraped by ${t.node}`}
          </span>
        </p>
        {/* The labels in the summary cannot be buttons, because the summary is one. */}
        <h3>Target labels</h3>
        <LabelSet labels={t.labels} onPick={filterByLabel} />
        <h3>Discovered labels</h3>
        <LabelSet labels={t.discoveredLabels} />
      </div>
    </details>
  );
}

function PoolConfig({ name, onClose }: { name: string; onClose: () => void }) {
  const response = useData<{ yaml: string }>('/scrape_pools/config', { scrapePool: name });
  return (
    <Dialog title={`Scrape pool ${name}`} onClose={onClose}>
      <RequestStatus of={response} subject="scrape pool configuration" />
      {response.data ? <Yaml text={response.data.yaml} /> : response.loading && <Loading />}
      <div class="row end">
        <button type="button" class="btn" onClick={onClose}>
          Close
        </button>
      </div>
    </Dialog>
  );
}
