// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useMemo, useState } from 'preact/hooks';
import { call, type APIResponse } from '../api';
import { Badge, Copy, Dialog, Empty, ExportCSV, ServedBy, Notice, RequestStatus, SegmentedControl, Table, Time } from '../components';
import { matcher, Search, useSearch } from '../filter';
import * as f from '../format';
import { useData } from '../hooks';
import { ErrorMessage } from '../message';
import { setQuery, useRoute } from '../router';

interface Metric {
  metricName: string;
  seriesCount: number;
  lastQueryRequestTimestamp: number | null; // Unix seconds. 0 means unused, and null unknown.
}

interface Report {
  statsCollectedSince: number | null;
  complete: boolean;
  remoteWrite: boolean;
  records: Metric[];
}

const path = '/status/metric_names_stats';
const periods = [
  { value: '', text: 'All' },
  { value: 'always', text: 'Unused' },
  { value: '7d', text: 'Unused for 7d' },
  { value: '30d', text: 'Unused for 30d' },
];

export default function MetricUsagePage() {
  const unused = useRoute().query.get('unused') ?? '';
  const report = useData<Report>(path, { limit: 0, ...(unused === 'always' ? { le: 0 } : { unused_for: unused }) }, 30_000);
  const search = useSearch();
  const [picked, setPicked] = useState<ReadonlySet<string>>(new Set());
  const rows = useMemo(() => {
    const has = matcher(search);
    return report.data?.records.filter((m) => has(m.metricName)) ?? [];
  }, [report.data, search]);
  const series = rows.reduce((sum, m) => sum + m.seriesCount, 0);
  return (
    <>
      <div class="head">
        <h1>Metric usage</h1>
        <Search hint="Filter by name" />
        <SegmentedControl label="Usage" options={periods} value={unused} onChange={(value) => setQuery({ unused: value })} />
        <span class="dim end">{report.data && `${f.plural(rows.length, 'metric')}, ${f.plural(series, 'series', 'series')}`}</span>
        <ServedBy of={report} />
      </div>
      <RequestStatus of={report} subject="metric usage" />
      {report.data && (
        <>
          <Coverage report={report.data} />
          <section class="card">
            <header>
              <DropRules names={[...picked]} />
              <button type="button" class="small" onClick={() => setPicked(new Set([...picked, ...rows.map((m) => m.metricName)]))}>
                Select all listed
              </button>
              <button type="button" class="small" disabled={!picked.size} onClick={() => setPicked(new Set())}>
                Clear selection
              </button>
              <ExportCSV file="metric-usage.csv" rows={() => [['metric', 'series', 'last_used'], ...rows.map((m) => [m.metricName, m.seriesCount, lastUseText(m)])]} />
            </header>
            {rows.length ? <Metrics rows={rows} picked={picked} onPick={setPicked} /> : <Empty title="No matching metrics" />}
          </section>
        </>
      )}
    </>
  );
}

function lastUseText({ lastQueryRequestTimestamp: at }: Metric): string {
  if (at === null) return 'unknown';
  return at ? new Date(at * 1000).toISOString() : 'unused';
}

/** States which uses the report can and cannot see. */
function Coverage({ report }: { report: Report }) {
  const since = report.statsCollectedSince;
  return (
    <Notice tone={report.remoteWrite ? 'warn' : 'info'}>
      {since !== null && (
        <>
          Queries, rules, remote read and federation on all nodes have been recorded since <Time at={since * 1000} /> (<Time at={since * 1000} ago />).
          Previews and counts across metrics are not uses.{' '}
        </>
      )}
      <span class="mono">remote_write</span> {report.remoteWrite ? 'forwards samples to another system, whose use of them is not recorded.' : 'forwards no samples.'}
    </Notice>
  );
}

function Metrics({ rows, picked, onPick }: { rows: Metric[]; picked: ReadonlySet<string>; onPick: (names: Set<string>) => void }) {
  const toggle = (name: string) => {
    const names = new Set(picked);
    if (!names.delete(name)) names.add(name);
    onPick(names);
  };
  const name = (m: Metric) => (
    <label class="check metric-name">
      <input type="checkbox" checked={picked.has(m.metricName)} onChange={() => toggle(m.metricName)} />
      <span class="mono">{m.metricName}</span>
    </label>
  );
  const lastUse = (m: Metric) => {
    const at = m.lastQueryRequestTimestamp;
    return at ? <Time at={at * 1000} /> : <Badge tone={at === null ? 'dim' : 'warn'}>{lastUseText(m)}</Badge>;
  };
  return (
    <Table
      label="Metrics"
      stacked
      rows={rows}
      id={(m) => m.metricName}
      columns={[
        { name: 'Metric', cell: name, sort: (m) => m.metricName, wide: true },
        { name: 'Series', cell: (m) => f.count(m.seriesCount), sort: (m) => m.seriesCount, right: true },
        { name: 'Last used', cell: lastUse, sort: (m) => m.lastQueryRequestTimestamp ?? 0, right: true },
      ]}
    />
  );
}

/** A button that shows the relabeling rules for the named metrics. */
function DropRules({ names }: { names: string[] }) {
  const [state, setState] = useState<{ busy?: boolean; rules?: APIResponse<{ yaml: string }>; error?: unknown }>({});
  const { busy, rules, error } = state;
  const show = () => {
    setState({ busy: true });
    call<{ yaml: string }>(`${path}/drop_rules`, { 'metric[]': names }, { method: 'POST' }).then(
      (response) => setState({ rules: response }),
      (error) => setState({ error }),
    );
  };
  return (
    <>
      <button type="button" class="btn" disabled={!names.length} aria-disabled={busy} onClick={show}>
        Show drop rules ({f.count(names.length)} selected)
      </button>
      {(rules || !!error) && (
        <Dialog title="Drop rules" onClose={() => setState({})}>
          {!!error && <Notice tone="bad"><ErrorMessage of={error} /></Notice>}
          {rules && (
            <>
              <p>Add this to each scrape job that collects these metrics. It does not drop samples that are pushed or recorded by a rule.</p>
              {rules.warnings.length > 0 && (
                <Notice tone="warn">
                  <ul class="drop-rules" tabIndex={0}>
                    {rules.warnings.map((w) => <li key={w}>{w}</li>)}
                  </ul>
                </Notice>
              )}
              <pre class="code wrap drop-rules" tabIndex={0}>{rules.data.yaml}</pre>
            </>
          )}
          <div class="row end">
            {rules && <Copy text={rules.data.yaml} />}
            <button type="button" class="small" onClick={() => setState({})}>
              Close
            </button>
          </div>
        </Dialog>
      )}
    </>
  );
}
