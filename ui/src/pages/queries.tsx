// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useConfirmation, type Action } from '../action';
import { call, isDenied, message } from '../api';
import { Badge, Empty, ExportCSV, Notice, RequestStatus, SegmentedControl, ServedBy, Table } from '../components';
import { denyQuery } from '../deny';
import * as f from '../format';
import { useData, type Loaded } from '../hooks';
import { ErrorMessage } from '../message';
import { outcomeOf } from '../outcome';
import { QueryText, shorten } from '../query-text';
import { LinkProblems } from '../input';
import { LinkReader } from '../link';
import { AdminRequirement, useAdmin } from '../role';
import { setQuery, useRoute } from '../router';
import { Truncated } from '../truncated';

interface Query {
  kind: string;
  query: string;
  rule?: string;
  rule_group?: string;
  caller: Partial<Record<'user' | 'remote_addr' | 'forwarded_for' | 'user_agent' | 'grafana_user' | 'dashboard' | 'panel', string>>;
}

interface Active extends Query {
  id: string;
  node: string;
  state: keyof typeof tones;
  waiting_for?: string;
  age_seconds: number;
  memory_bytes: number;
}

interface Total extends Query {
  timeRangeSeconds: number;
  count: number;
  sumCpuSeconds: number;
  sumDurationSeconds: number;
  peakMemoryBytes: number;
}

const tones = { running: 'ok', waiting: 'warn', canceling: 'dim' } as const;
const rankings = [
  { value: 'cpu', text: 'CPU time', field: 'topBySumCpu' },
  { value: 'memory', text: 'Memory', field: 'topByPeakMemory' },
  { value: 'count', text: 'Count', field: 'topByCount' },
];
const periods = ['1m', '10m', '1h'].map((value) => ({ value, text: `Last ${value}` }));

const isAdminDisabled = (error: unknown) => message(error).includes('admin APIs disabled');

export default function QueriesPage() {
  const active = useData<Active[]>('/status/active_queries', {}, 2000);
  return (
    <>
      <div class="head">
        <h1>Active & top queries</h1>
        <ServedBy of={active} />
      </div>
      {isDenied(active.error) ? (
        <Notice tone="warn" title="This page needs the role admin, because it shows other users' queries.">
          <ErrorMessage of={active.error} />
        </Notice>
      ) : isAdminDisabled(active.error) ? (
        <Notice tone="warn" title="This page needs --web.enable-admin-api or roles, because it shows other users' queries.">
          {message(active.error)}
        </Notice>
      ) : (
        <>
          <ActiveQueries response={active} />
          {/* Two refused requests at once would make the browser ask for the password twice. */}
          {(active.data || !!active.error) && <TopQueries />}
        </>
      )}
    </>
  );
}

const cancel = (q: Active): Action => ({
  title: `Cancel this query on ${q.node}?`,
  description: `${q.kind === 'rule' ? 'This evaluation of the rule will fail.' : 'The client will get an error.'} Query: ${shorten(q.query || q.kind)}`,
  name: 'Canceling a query',
  button: 'Cancel query',
  dismiss: 'Keep running',
  danger: true,
  run: () => outcomeOf(call('/admin/queries/cancel', { id: q.id }, { method: 'POST' }), () => 'The query was canceled.', 'The query has ended.'),
});

function ActiveQueries({ response }: { response: Loaded<Active[]> }) {
  const { confirm, dialog } = useConfirmation();
  const disabled = !useAdmin().enabled || !!response.error;
  const rows = response.data ?? [];
  const csv = () => [
    ['id', 'state', 'age_seconds', 'memory_bytes', 'kind', 'caller', 'query'],
    ...rows.map((q) => [q.id, q.state, q.age_seconds, q.memory_bytes, q.kind, callerText(q), q.query]),
  ];
  const buttons = (q: Active) => (
    <>
      <button type="button" class="small" disabled={disabled || q.state === 'canceling'} onClick={() => confirm(cancel(q))}>
        Cancel
      </button>{' '}
      <DenyButton of={q} confirm={confirm} />
    </>
  );
  return (
    <>
      <RequestStatus of={response} subject="active queries" />
      <section class="card">
        <header>
          <h2>Active queries</h2>
          <span class="dim">Running or waiting on any node.</span>
          <AdminRequirement subject="Canceling" />
          <span class="end">{rows.length > 0 && <ExportCSV file="active-queries.csv" rows={csv} />}</span>
        </header>
        {response.data && !rows.length && <Empty title="No active queries" />}
        {rows.length > 0 && (
          <Table<Active>
            label="Active queries"
            stacked
            rows={rows}
            id={(q) => q.id}
            columns={[
              { name: 'Query', wide: true, cell: (q) => <Text of={q} detail={q.id} /> },
              { name: 'Caller', cell: (q) => <Caller of={q} />, sort: callerText },
              { name: 'Node', class: 'nowrap', cell: (q) => q.node, sort: (q) => q.node },
              { name: 'State', cell: (q) => <Badge tone={tones[q.state]}>{q.waiting_for ? `waiting for ${q.waiting_for}` : q.state}</Badge> },
              { name: 'Age', right: true, cell: (q) => f.took(q.age_seconds), sort: (q) => q.age_seconds },
              { name: 'Memory', right: true, cell: (q) => f.bytes(q.memory_bytes), sort: (q) => q.memory_bytes },
              { name: 'Action', class: 'nowrap', cell: buttons },
            ]}
          />
        )}
      </section>
      {dialog}
    </>
  );
}

const topN = 100;

function TopQueries() {
  const { query } = useRoute();
  const { confirm, dialog } = useConfirmation();
  const link = new LinkReader(query);
  const by = link.choice('by', rankings.map((r) => r.value));
  const ranking = rankings.find((r) => r.value === by) ?? rankings[0];
  const since = query.get('since') ?? '10m';
  const response = useData<Record<string, Total[]>>('/status/top_queries', { topN, maxLifetime: since }, 10_000);
  const rows = response.data?.[ranking.field] ?? [];
  const csv = () => [
    ['total_cpu_seconds', 'peak_memory_bytes', 'count', 'total_duration_seconds', 'range_seconds', 'kind', 'last_caller', 'query'],
    ...rows.map((q) => [q.sumCpuSeconds, q.peakMemoryBytes, q.count, q.sumDurationSeconds, q.timeRangeSeconds, q.kind, callerText(q), q.query]),
  ];
  const range = (q: Total) => (q.timeRangeSeconds ? `range ${f.duration(q.timeRangeSeconds * 1000)}` : '');
  return (
    <>
      <LinkProblems of={link.problems} />
      <RequestStatus of={response} subject="top queries" />
      <section class="card">
        <header>
          <h2>Top queries and rules</h2>
          <SegmentedControl label="Rank by" options={rankings} value={ranking.value} onChange={(by) => setQuery({ by })} />
          <SegmentedControl label="Period" options={periods} value={since} onChange={(since) => setQuery({ since })} />
          {rows.length >= topN && <Truncated shown={rows.length} noun="queries" />}
          <span class="end">{rows.length > 0 && <ExportCSV file="top-queries.csv" rows={csv} />}</span>
        </header>
        {response.data && !rows.length && <Empty title="No queries have finished in this period" />}
        {rows.length > 0 && (
          <Table<Total>
            label="Top queries"
            stacked
            rows={rows}
            id={(_, i) => i}
            columns={[
              { name: 'Query', wide: true, cell: (q) => <Text of={q} detail={range(q)} /> },
              { name: 'Total CPU time', right: true, cell: (q) => f.took(q.sumCpuSeconds) },
              { name: 'Peak memory', right: true, cell: (q) => f.bytes(q.peakMemoryBytes) },
              { name: 'Count', right: true, cell: (q) => f.count(q.count) },
              { name: 'Mean duration', right: true, cell: (q) => f.took(q.sumDurationSeconds / q.count) },
              { name: 'Last caller', cell: (q) => <Caller of={q} /> },
              { name: 'Action', class: 'nowrap', cell: (q) => <DenyButton of={q} confirm={confirm} /> },
            ]}
          />
        )}
      </section>
      {dialog}
    </>
  );
}

const Text = ({ of: q, detail }: { of: Query; detail: string }) => <QueryText text={q.query} detail={detail ? `${q.kind} · ${detail}` : q.kind} />;

const deny = (q: Query): Action => ({
  title: 'Deny this query for an hour?',
  description: `All nodes will cancel and refuse it, whoever sends it. Query: ${shorten(q.query)}`,
  name: 'Denying a query',
  button: 'Deny query',
  danger: true,
  needsQuorum: true,
  run: () => denyQuery(q.query),
});

/** Appears for the PromQL queries of clients, because deny rules spare rules and the reads that copy data. */
function DenyButton({ of: q, confirm }: { of: Query; confirm: (action: Action) => void }) {
  const { enabled } = useAdmin();
  if (!q.query || !/^\/api\/v1\/query(_range)?$|^\/thanos\.Query\//.test(q.kind)) return null;
  return (
    <button type="button" class="small" disabled={!enabled} onClick={() => confirm(deny(q))}>
      Deny
    </button>
  );
}

const callerFields = ({ rule, rule_group, caller: c }: Query) =>
  [
    ['Rule', rule],
    ['Group', rule_group],
    ['User', c.user],
    ['Grafana user', c.grafana_user],
    ['Dashboard', c.dashboard],
    ['Panel', c.panel],
    ['Address', c.forwarded_for ? `${c.forwarded_for} via ${c.remote_addr}` : c.remote_addr],
    ['Agent', c.user_agent],
  ].filter(([, value]) => value);

const callerText = (q: Query) => callerFields(q).map((field) => field.join(' ')).join(', ');

function Caller({ of }: { of: Query }) {
  return (
    <div class="query-caller">
      {callerFields(of).map(([name, value]) => (
        <div key={name} title={value}>
          <span class="dim">{name}</span> {value}
        </div>
      ))}
    </div>
  );
}
