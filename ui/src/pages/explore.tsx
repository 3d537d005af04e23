// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useMemo, useState } from 'preact/hooks';
import { serverNow } from '../clock';
import * as f from '../format';
import { useData } from '../hooks';
import { Badge, Empty, IncrementalList, ServedBy, RequestStatus, Loading } from '../components';
import { matcher, Search, useSearch } from '../filter';
import { GraphTab } from '../query/graph';
import { emptyPanel, queryFor, type Panel } from '../query/panels';
import { href, setQuery, useRoute } from '../router';
import type { Labels, Metadata, TSDBStatus } from '../types';

interface Metric {
  name: string;
  type: string;
  help: string;
  unit: string;
  series?: number;
}

export default function ExplorePage() {
  const names = useData<string[]>('/label/__name__/values');
  const metadata = useData<Metadata>('/metadata');
  const sizes = useData<TSDBStatus>('/status/tsdb', { limit: 10_000 });
  const search = useSearch();
  const chosen = useRoute().query.get('metric') ?? '';
  const [bySize, setBySize] = useState(false);
  const all = useMemo<Metric[]>(() => {
    const series = new Map(sizes.data?.seriesCountByMetricName.map((c) => [c.name, c.value]));
    return (names.data ?? []).map((name) => {
      const m = (metadata.data?.[name] ?? metadata.data?.[f.metricFamily(name)])?.[0];
      return { name, type: m?.type ?? '', help: m?.help ?? '', unit: m?.unit ?? '', series: series.get(name) };
    });
  }, [names.data, metadata.data, sizes.data]);
  const found = useMemo(() => {
    const has = matcher(search);
    const some = all.filter((m) => has(`${m.name} ${m.help} ${m.type}`));
    return bySize ? some.sort((a, b) => (b.series ?? 0) - (a.series ?? 0)) : some;
  }, [all, search, bySize]);
  const metric = all.find((m) => m.name === chosen);
  return (
    <>
      <div class="head">
        <h1>Metrics</h1>
        <Search hint="Filter by name or help" />
        <label class="check">
          <input type="checkbox" checked={bySize} onChange={(e) => setBySize(e.currentTarget.checked)} />
          Sort by series count
        </label>
        <span class="dim end">{names.data && f.plural(found.length, 'metric')}</span>
        <ServedBy of={names} />
      </div>
      <RequestStatus of={names} subject="metrics" />
      {names.data && !names.data.length && <Empty title="No metrics found">Metrics come from scrapes, recording rules and remote write.</Empty>}
      {all.length > 0 && (
        <div class={`explore ${metric ? 'open' : ''}`}>
          <div class="card metrics">
            {!found.length && <Empty title="No matching metrics" />}
            <IncrementalList items={found} step={150}>
              {(m) => (
                <a key={m.name} href={href('explore', { ...(search && { search }), metric: m.name })} aria-current={m === metric ? 'true' : undefined}>
                  <span class="mono name">{m.name}</span>
                  <span class="dim type">{m.type}</span>
                  <span class="num">{m.series !== undefined && f.plural(m.series, 'series', 'series')}</span>
                  <span class="dim help">{m.help}</span>
                </a>
              )}
            </IncrementalList>
          </div>
          {metric ? <Details key={metric.name} metric={metric} /> : <Empty title="No metric selected">Select a metric to see its graph and labels.</Empty>}
        </div>
      )}
    </>
  );
}

/** Returns a default query that suits the type of the metric. */
function defaultQuery({ name, type }: Metric, sel: string): string {
  if (type === 'histogram' && name.endsWith('_bucket')) return `sum by (le) (rate(${sel}[5m]))`;
  if (type === 'counter' || /_(total|sum|count)$/.test(name) || type === 'histogram') return `rate(${sel}[5m])`;
  return sel;
}

function Details({ metric }: { metric: Metric }) {
  const selector = f.selector({ __name__: metric.name });
  const preview = f.asPreview(selector);
  const expr = defaultQuery(metric, selector);
  const [panel, setPanel] = useState<Panel>({ ...emptyPanel, expr: defaultQuery(metric, preview), tab: 'graph' });
  const [runCount, setRunCount] = useState(0);
  const series = useData<Labels[]>('/series', { 'match[]': preview, limit: 10_000, start: Math.floor(serverNow() / 6e5) * 600 - 3600 });
  const labels = useMemo(() => {
    const values = new Map<string, Map<string, number>>();
    for (const s of series.data ?? []) {
      for (const [k, v] of Object.entries(s)) {
        if (k === '__name__') continue;
        const seen = values.get(k) ?? new Map<string, number>();
        values.set(k, seen.set(v, (seen.get(v) ?? 0) + 1));
      }
    }
    return [...values].sort((a, b) => b[1].size - a[1].size);
  }, [series.data]);
  return (
    <section class="card metric" aria-label={metric.name}>
      <header>
        <h2 class="mono">{metric.name}</h2>
        {metric.type && <Badge>{metric.type}</Badge>}
        {metric.unit && <Badge>{metric.unit}</Badge>}
        <a class="end" href={href('query', queryFor(expr, { tab: 'graph' }))}>
          Open in Query page
        </a>
        <button type="button" class="link" onClick={() => setQuery({ metric: '' })}>
          Close
        </button>
      </header>
      {metric.help && <p class="body">{metric.help}</p>}
      <div class="query">
        <p class="mono expr">{expr}</p>
        <GraphTab
          panel={panel}
          runCount={runCount}
          onChange={(change) => {
            setPanel({ ...panel, ...change });
            setRunCount(runCount + 1);
          }}
        />
      </div>
      <div class="body">
        <h3>Labels in the last hour</h3>
        <RequestStatus of={series} subject="labels" />
        {series.loading && !series.data && <Loading />}
        {series.data && !labels.length && <p class="dim">No labels.</p>}
        {labels.map(([name, values]) => (
          <details key={name} class="values">
            <summary>
              <span class="mono">{name}</span> <span class="dim">{f.plural(values.size, 'value')}</span>
            </summary>
            <ul>
              {[...values]
                .sort((a, b) => b[1] - a[1])
                .slice(0, 200)
                .map(([v, n]) => (
                  <li key={v}>
                    <a class="mono" href={href('query', queryFor(f.narrow(selector, [f.label(name, v)])))}>
                      {v || '""'}
                    </a>{' '}
                    <span class="dim">{f.count(n)}</span>
                  </li>
                ))}
            </ul>
          </details>
        ))}
      </div>
    </section>
  );
}
