// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useMemo } from 'preact/hooks';
import { Empty, ExportCSV, Figure, RequestStatus, ServedBy, Table, Time } from '../components';
import { clockOffset, serverNow } from '../clock';
import * as f from '../format';
import { useData, type Loaded } from '../hooks';
import { LinkProblems } from '../input';
import { LinkReader } from '../link';
import { TimeInput } from '../query/time';
import { href, setQuery, useRoute } from '../router';
import { Truncated } from '../truncated';
import type { Count, TSDBStatus } from '../types';

interface Estimates {
  newSeriesPerHour: number;
  estimatedBytes: number;
}
type Group = Count & Estimates;
interface Status extends TSDBStatus, Estimates {
  seriesCountByMetricName: Group[];
  seriesCountByFocusLabelValue: Group[];
}

const hour = 3_600_000;
const rate = (n: number) => (n < 10 ? String(+n.toPrecision(2)) : f.count(Math.round(n)));

/** Moves a leading metric name into the braces, because PromQL allows no __name__ matcher beside it. */
const withNameInside = (selector: string) =>
  selector.replace(/^([a-zA-Z_:][\w:]*)\s*(\{|$)/, (_, name, brace) => `{${f.label('__name__', name)}${brace ? ',' : '}'}`);

// The steps of the drill-down are URL parameters. An empty job selects the series without one.
const steps = ['job', 'metric', 'label'];

function link(query: URLSearchParams, set: Record<string, string>, remove: string[] = []): string {
  const next = new URLSearchParams({ ...Object.fromEntries(query), ...set });
  for (const name of remove) next.delete(name);
  return href('cardinality', next);
}

export default function CardinalityPage() {
  const { query } = useRoute();
  const [job, metric, label] = steps.map((name) => query.get(name));
  const given = new LinkReader(query);
  const range = given.duration('range') ?? hour;
  const end = given.number('end') ?? null;
  const offsetMinutes = Math.round(clockOffset.use() / 60_000);
  const start = useMemo(() => (range === hour ? undefined : ((end ?? serverNow()) - range) / 1000), [range, end, offsetMinutes]);
  const limit = given.number('limit') ?? 20;
  const typed = query.get('match') ?? '';
  const matchers = Object.entries({ job, __name__: metric }).flatMap(([name, value]) => (value === null ? [] : f.label(name, value)));
  const status = useData<Status>('/status/tsdb', {
    'match[]': f.narrow(metric === null ? typed : withNameInside(typed), matchers) || undefined,
    focusLabel: label || 'job',
    sortBy: query.get('sort') ?? undefined,
    start,
    end: end ? end / 1000 : undefined,
    limit,
  });
  const s = status.data;
  const focus = s?.seriesCountByFocusLabelValue;
  return (
    <>
      <Controls range={range} end={end} limit={limit} status={status} />
      <LinkProblems of={given.problems} />
      <Breadcrumbs />
      <RequestStatus of={status} subject="cardinality" />
      {s && <Totals of={s} />}
      {s && focus?.length === 0 && <Empty title="No matching series">Try another selector or a longer time range.</Empty>}
      {s && !!focus?.length && (
        <>
          {label && <Groups title={`Values of ${label}`} column="Value" rows={focus} total={s.headStats.numSeries} />}
          {!label && job === null && <Groups title="Jobs" column="Job" rows={focus} total={s.headStats.numSeries} to={(job) => link(query, { job })} />}
          {!label && metric === null && (
            <Groups title="Metrics" column="Metric" rows={s.seriesCountByMetricName} total={s.headStats.numSeries} to={(metric) => link(query, { metric })} />
          )}
          <LabelNames rows={s.labelValueCountByLabelName} limit={limit} to={(label) => link(query, { label })} />
        </>
      )}
    </>
  );
}

function Controls({ range, end, limit, status }: { range: number; end: number | null; limit: number; status: Loaded<Status> }) {
  const { query } = useRoute();
  const match = query.get('match') ?? '';
  const select = (text: string, name: string, value: string, options: string[]) => (
    <label class="check">
      {text}
      <select value={value} onChange={(e) => setQuery({ [name]: e.currentTarget.value })}>
        {[...new Set([...options, value])].map((o) => (
          <option key={o}>{o}</option>
        ))}
      </select>
    </label>
  );
  return (
    <div class="head">
      <h1>Cardinality</h1>
      <input
        key={match}
        class="search"
        aria-label="Series selector"
        placeholder={'Selector, such as {env="prod"}'}
        defaultValue={match}
        onChange={(e) => setQuery({ match: e.currentTarget.value.trim() })}
      />
      {select('Range', 'range', f.duration(range), ['5m', '1h', '6h', '1d', '1w', '30d'])}
      <TimeInput label="End time" value={end} step={range} onChange={(t) => setQuery({ end: String(t ?? '') })} />
      {select('Show top', 'limit', String(limit), ['20', '100', '1000', '10000'])}
      {select('by', 'sort', query.get('sort') ?? 'series', ['series', 'churn', 'bytes'])}
      <ServedBy of={status} />
    </div>
  );
}

function Breadcrumbs() {
  const { query } = useRoute();
  return (
    <nav class="breadcrumbs" aria-label="Selection">
      <a href={link(query, {}, steps)}>{query.get('match') ? 'Matching series' : 'All series'}</a>
      {steps.map(
        (step, i) =>
          query.has(step) && (
            <span key={step}>
              <span class="dim">› {step} </span>
              <a class="mono" href={link(query, {}, steps.slice(i + 1))}>
                {query.get(step) || '(none)'}
              </a>
            </span>
          ),
      )}
    </nav>
  );
}

function Totals({ of }: { of: Status }) {
  return (
    <>
      <dl class="figures">
        <Figure name="Active series" value={f.count(of.headStats.numSeries)} />
        <Figure name="New series per hour" value={rate(of.newSeriesPerHour)} />
        <Figure name="Estimated bytes" value={f.bytes(of.estimatedBytes)} />
      </dl>
      <p class="dim">
        Active series have a sample from <Time at={of.headStats.minTime} /> to <Time at={of.headStats.maxTime} />. Bytes are estimates of the disk space
        that this time range takes on each node.
      </p>
    </>
  );
}

function Groups({ title, column, rows, total, to }: { title: string; column: string; rows: Group[]; total: number; to?: (name: string) => string }) {
  const rest = rows.reduce((n, r) => n - r.value, total);
  const name = (r: Group) => r.name || <i>(none)</i>;
  const header = [column.toLowerCase(), 'active_series', 'new_series_per_hour', 'estimated_bytes'];
  return (
    <section class="card ranking">
      <header>
        <h2>{title}</h2>
        {rest > 0 && <Truncated shown={rows.length} noun={`${column.toLowerCase()}s`}>The others have {f.count(rest)} series.</Truncated>}
        <ExportCSV file="cardinality.csv" rows={() => [header, ...rows.map((r) => [r.name, r.value, r.newSeriesPerHour, r.estimatedBytes])]} />
      </header>
      <Table
        label={title}
        stacked
        rows={rows}
        id={(r) => r.name}
        columns={[
          { name: column, cell: (r) => (to ? <a href={to(r.name)}>{name(r)}</a> : name(r)), sort: (r) => r.name, class: 'mono', wide: true },
          { name: 'Active series', cell: (r) => f.count(r.value), sort: (r) => r.value, right: true },
          { name: 'Share', cell: (r) => `${((100 * r.value) / total).toFixed(1)}%`, right: true },
          { name: 'New series per hour', cell: (r) => rate(r.newSeriesPerHour), sort: (r) => r.newSeriesPerHour, right: true },
          { name: 'Estimated bytes', cell: (r) => f.bytes(r.estimatedBytes), sort: (r) => r.estimatedBytes, right: true },
        ]}
      />
    </section>
  );
}

function LabelNames({ rows, limit, to }: { rows: Count[]; limit: number; to: (name: string) => string }) {
  return (
    <section class="card ranking">
      <header>
        <h2>Labels</h2>
        {rows.length >= limit && <Truncated shown={rows.length} noun="labels" />}
        <ExportCSV file="labels.csv" rows={() => [['label', 'values'], ...rows.map((r) => [r.name, r.value])]} />
      </header>
      <Table
        label="Labels"
        stacked
        rows={rows}
        id={(r) => r.name}
        columns={[
          { name: 'Label', cell: (r) => <a href={to(r.name)}>{r.name}</a>, sort: (r) => r.name, class: 'mono', wide: true },
          { name: 'Distinct values', cell: (r) => f.count(r.value), sort: (r) => r.value, right: true },
        ]}
      />
    </section>
  );
}
