// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useMemo, useState } from 'preact/hooks';
import * as f from '../format';
import { useData } from '../hooks';
import { Badge, SegmentedControl, Dialog, Empty, IncrementalList, LabelSet, labelText, matcher, Search, RequestStatus, Time, useSearch, Loading, type Tone } from '../components';
import { setQuery, useRoute } from '../router';
import type { Target, Targets } from '../types';
import { Yaml } from './yaml';

type Health = 'all' | Target['health'];
const tones: Record<Target['health'], Tone> = { up: 'ok', down: 'bad', unknown: 'dim' };
const order = ['down', 'unknown', 'up'];

export default function TargetsPage() {
  const response = useData<Targets>('/targets', { state: 'active' }, 10_000);
  const search = useSearch();
  const { query } = useRoute();
  const health = (query.get('health') ?? 'all') as Health;
  const only = query.get('pool') ?? query.get('scrapePool') ?? '';
  const all = response.data?.activeTargets;
  const names = useMemo(() => [...new Set(all?.map((t) => t.scrapePool))], [all]);
  const pools = useMemo(() => {
    const has = matcher(search);
    const found = new Map<string, Target[]>();
    for (const t of all ?? []) {
      if (health !== 'all' && t.health !== health) continue;
      if (only && t.scrapePool !== only) continue;
      if (!has(`${t.scrapePool} ${t.scrapeUrl} ${t.node} ${t.lastError} ${labelText(t.labels)}`, t.labels)) continue;
      found.set(t.scrapePool, [...(found.get(t.scrapePool) ?? []), t]);
    }
    for (const targets of found.values()) targets.sort((a, b) => order.indexOf(a.health) - order.indexOf(b.health));
    return [...found];
  }, [all, search, health, only]);
  const n = (h: Target['health']) => all?.filter((t) => t.health === h).length ?? 0;
  return (
    <>
      <div class="head">
        <h1>Target health</h1>
        <SegmentedControl<Health>
          label="Health"
          value={health}
          onChange={(v) => setQuery({ health: v === 'all' ? '' : v })}
          options={[
            { value: 'all', text: 'All', count: all?.length },
            { value: 'down', text: 'Down', count: n('down'), tone: 'bad' },
            { value: 'unknown', text: 'Unknown', count: n('unknown') },
            { value: 'up', text: 'Up', count: n('up'), tone: 'ok' },
          ]}
        />
        {names.length > 1 && (
          <select aria-label="Scrape pool" value={only} onChange={(e) => setQuery({ pool: e.currentTarget.value, scrapePool: '' })}>
            <option value="">All scrape pools</option>
            {names.map((name) => (
              <option key={name}>{name}</option>
            ))}
          </select>
        )}
        <Search hint="Filter by endpoint, labels or node" />
      </div>
      <RequestStatus of={response} subject="targets" />
      {all && !all.length && (
        <Empty title="No targets">
          Check scrape_configs in the configuration. The Service discovery page shows targets that relabeling dropped.
        </Empty>
      )}
      {all && all.length > 0 && !pools.length && <Empty title="No matching targets" />}
      <IncrementalList items={pools} step={20}>
        {([name, targets]) => <Pool key={name} name={name} targets={targets} all={all!} />}
      </IncrementalList>
    </>
  );
}

function Pool({ name, targets, all }: { name: string; targets: Target[]; all: Target[] }) {
  const [config, setConfig] = useState(false);
  const poolTargets = all.filter((t) => t.scrapePool === name);
  const up = poolTargets.filter((t) => t.health === 'up').length;
  return (
    <section class="card targets">
      <header>
        <h2>{name}</h2>
        <Badge tone={up === poolTargets.length ? 'ok' : 'bad'}>
          {f.count(up)} of {f.count(poolTargets.length)} up
        </Badge>
        <button type="button" class="link end" onClick={() => setConfig(true)}>
          Configuration
        </button>
      </header>
      <IncrementalList items={targets} step={100}>
        {(t) => <Row key={`${t.scrapeUrl} ${t.node} ${labelText(t.labels)}`} target={t} />}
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
          <span title="Node that scrapes this target">{t.node && `by ${t.node}`}</span>
          <span title="Last target scrape">
            <Time at={t.lastScrape} ago />
            {f.parseTimestamp(t.lastScrape) > 0 && ' ago'}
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
          </span>
        </p>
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
