// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useMemo, useState } from 'preact/hooks';
import { hitsDenyRule } from '../api';
import { serverNow } from '../clock';
import * as f from '../format';
import { useData } from '../hooks';
import { Badge, Empty, IncrementalList, ServedBy, RequestStatus, Loading } from '../components';
import { matcher, Search, useSearch } from '../filter';
import { LinkProblems } from '../input';
import { LinkReader } from '../link';
import { GraphTab } from '../query/graph';
import { decodeView, emptyPanel, encodeView, queryFor, type View } from '../query/panels';
import { currentQuery, href, setQuery, useRoute } from '../router';
import { Expandable, isTruncated, otherWarnings, Truncated } from '../truncated';
import type { Labels, Metadata, TSDBStatus } from '../types';

interface Metric {
  name: string;
  type: string;
  help: string;
  unit: string;
  series?: number;
}

/** The most metrics whose series are counted, and the most series whose labels are listed. */
const limit = 10_000;

/** The series that a metric family of each type has besides the one with its own name. */
const suffixes: Record<string, string[]> = {
  counter: ['_total'],
  histogram: ['_bucket', '_sum', '_count'],
  gaugehistogram: ['_bucket', '_sum', '_count'],
  summary: ['_sum', '_count'],
  info: ['_info'],
};

/** Returns the metadata of a metric. A gauge named queue does not describe queue_count. */
function metadataOf(name: string, all: Metadata = {}) {
  const family = f.metricFamily(name);
  const find = (key: string) => (Object.hasOwn(all, key) ? all[key] : []);
  return find(name).at(0) ?? find(family).find((m) => suffixes[m.type]?.includes(name.slice(family.length)));
}

/** Ranks how well a name fits a filter. The whole name is best, and a match in the help text worst. */
function rank(name: string, search: string): number {
  const text = search.trim().toLowerCase();
  const lower = name.toLowerCase();
  if (lower === text) return 0;
  if (lower.startsWith(text)) return 1;
  return lower.includes(text) ? 2 : 3;
}

/** Returns the link to a metric. It keeps the filter and the time range, but not the display mode. */
function metricLink(query: URLSearchParams, metric: string): string {
  const next = new URLSearchParams(query);
  next.set('metric', metric);
  next.delete('display_mode');
  return href('explore', next);
}

export default function ExplorePage() {
  const names = useData<string[]>('/label/__name__/values');
  const metadata = useData<Metadata>('/metadata');
  const sizes = useData<TSDBStatus>('/status/tsdb', { limit });
  const search = useSearch();
  const { query } = useRoute();
  const link = new LinkReader(query);
  const chosen = link.text('metric');
  const bySize = link.choice('sort', ['series']) === 'series';
  const view = decodeView(link);
  const all = useMemo<Metric[]>(() => {
    const series = new Map(sizes.data?.seriesCountByMetricName.map((c) => [c.name, c.value]));
    return (names.data ?? []).map((name) => {
      const m = metadataOf(name, metadata.data);
      return { name, type: m?.type ?? '', help: m?.help ?? '', unit: m?.unit ?? '', series: series.get(name) };
    });
  }, [names.data, metadata.data, sizes.data]);
  const found = useMemo(() => {
    const has = matcher(search);
    const some = all.filter((m) => has(`${m.name} ${m.help} ${m.type}`));
    return some.sort((a, b) => (bySize ? (b.series ?? 0) - (a.series ?? 0) : rank(a.name, search) - rank(b.name, search)));
  }, [all, search, bySize]);
  const metric = all.find((m) => m.name === chosen);
  return (
    <>
      <div class="head">
        <h1>Metrics</h1>
        <Search hint="Filter by name or help" />
        <label class="check">
          <input type="checkbox" checked={bySize} onChange={(e) => setQuery({ sort: e.currentTarget.checked ? 'series' : '' })} />
          Sort by series count
        </label>
        <span class="dim end">{names.data && f.plural(found.length, 'metric')}</span>
        <ServedBy of={names} />
      </div>
      <LinkProblems of={link.problems} />
      <RequestStatus of={names} subject="metrics" />
      {names.data && !!metadata.error && <RequestStatus of={metadata} subject="the types of the metrics" />}
      {sizes.data?.seriesCountByMetricName.length === limit && <Truncated shown={limit} total={all.length} noun="series counts" />}
      {names.data && !names.data.length && <Empty title="No metrics found">Metrics come from scrapes, recording rules and remote write.</Empty>}
      {all.length > 0 && (
        <div class={`explore ${chosen ? 'open' : ''}`}>
          <div class="card metrics">
            {!found.length && <Empty title="No matching metrics" />}
            <IncrementalList items={found} step={150}>
              {(m) => (
                <a key={m.name} href={metricLink(query, m.name)} aria-current={m === metric ? 'true' : undefined}>
                  <span class="mono name">{m.name}</span>
                  <span class="dim type">{m.type}</span>
                  <span class="num">{m.series !== undefined && f.plural(m.series, 'series', 'series')}</span>
                  <span class="dim help">{m.help}</span>
                </a>
              )}
            </IncrementalList>
          </div>
          {chosen && !metric && (
            <Empty title="No such metric">
              No metric has the name <code>{chosen}</code>. <a href={href('explore', { search: chosen })}>Search for it</a>
            </Empty>
          )}
          {!chosen && <Empty title="No metric selected">Select a metric to see its graph and labels.</Empty>}
          {metric && (metadata.loading ? <Loading /> : <Details key={metric.name} metric={metric} view={view} />)}
        </div>
      )}
    </>
  );
}

/** Reports whether a metric only grows. Its name decides only if its type does not. */
function isCumulative({ name, type }: Metric): boolean {
  if (type === 'counter' || type === 'histogram') return true;
  if (type === 'summary') return /_(sum|count)$/.test(name);
  const untyped = type === '' || type === 'unknown';
  return untyped && /_(total|sum|count|bucket)$/.test(name);
}

/** Returns a default query that suits the type of the metric. */
function defaultQuery(metric: Metric, selector: string): string {
  const values = isCumulative(metric) ? `rate(${selector}[5m])` : selector;
  const buckets = metric.type.endsWith('histogram') && metric.name.endsWith('_bucket');
  return buckets ? `sum by (le) (${values})` : values;
}

function Details({ metric, view }: { metric: Metric; view: View }) {
  const selector = f.selector({ __name__: metric.name });
  const preview = f.asPreview(selector);
  const expr = defaultQuery(metric, selector);
  const graphLink = (of: string) => href('query', queryFor(defaultQuery(metric, of), { ...view, tab: 'graph' }));
  const [runCount, setRunCount] = useState(0);
  const series = useData<Labels[]>('/series', { 'match[]': preview, limit, start: Math.floor(serverNow() / 6e5) * 600 - 3600 });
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
        <a class="end" href={graphLink(selector)}>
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
          panel={{ ...emptyPanel, ...view, expr: defaultQuery(metric, preview) }}
          runCount={runCount}
          onChange={(change) => {
            const current = decodeView(new LinkReader(currentQuery()));
            setQuery(encodeView({ ...current, ...change }));
            setRunCount((n) => n + 1);
          }}
        />
      </div>
      <div class="body">
        <h3>Labels in the last hour</h3>
        {hitsDenyRule(series.error) ? (
          <p class="dim">
            A <a href={href('deny-rules')}>deny rule</a> blocks the list of labels.
          </p>
        ) : (
          <RequestStatus of={{ ...series, warnings: otherWarnings(series) }} subject="labels" />
        )}
        {isTruncated(series) && <Truncated shown={limit} noun="series" unexpected>The other series may have more labels and values.</Truncated>}
        {series.data && !labels.length && <p class="dim">No labels.</p>}
        {labels.map(([name, values]) => (
          <details key={name} class="values">
            <summary>
              <span class="mono">{name}</span> <span class="dim">{f.plural(values.size, 'value')}</span>
            </summary>
            <Expandable items={[...values].sort((a, b) => b[1] - a[1])} limit={200} noun="values">
              {(shown) => (
                <ul>
                  {shown.map(([v, n]) => (
                    <li key={v}>
                      <a class="mono" href={graphLink(f.narrow(selector, [f.label(name, v)]))}>
                        {v || '""'}
                      </a>{' '}
                      <span class="dim">{f.count(n)}</span>
                    </li>
                  ))}
                </ul>
              )}
            </Expandable>
          </details>
        ))}
      </div>
    </section>
  );
}
