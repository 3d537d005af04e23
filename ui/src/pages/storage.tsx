// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useState } from 'preact/hooks';
import { AdminForms } from '../admin/forms';
import { clusterStatus } from '../cluster/status';
import * as f from '../format';
import { useData } from '../hooks';
import { Empty, Figure, RequestStatus, ServedBy, Table, Time } from '../components';
import { href } from '../router';
import type { Block, Cluster, Count, TSDBStatus } from '../types';
import { LongTermStorage } from './long-term-storage';
import { Memory } from './memory';
import { Retention } from './retention';

export default function StoragePage() {
  const [limit, setLimit] = useState(10);
  const status = useData<TSDBStatus>('/status/tsdb', { limit });
  const blocks = useData<{ blocks: Block[] }>('/status/tsdb/blocks');
  const cluster = clusterStatus.use().data;
  const all = cluster?.series;
  const s = status.data;
  const series = s?.headStats.numSeries || 1;
  const oldestUploaded = cluster?.nodes.find((n) => n.history)?.history?.ranges[0]?.from ?? Infinity;
  // Like Prometheus, an empty node reports the largest integer as minTime and the smallest as maxTime.
  const oldestLocal = s && s.headStats.minTime <= s.headStats.maxTime ? s.headStats.minTime : Infinity;
  const oldest = Math.min(oldestLocal || Infinity, oldestUploaded);
  return (
    <>
      <div class="head">
        <h1>TSDB status</h1>
        <label class="check">
          Show top
          <select value={limit} onChange={(e) => setLimit(Number(e.currentTarget.value))}>
            {[10, 50, 200, 1000].map((n) => (
              <option key={n}>{n}</option>
            ))}
          </select>
        </label>
        <a class="end" href={href('cardinality')}>
          Cardinality by job, metric and label
        </a>
        <ServedBy of={status} />
      </div>
      <RequestStatus of={status} subject="TSDB status" />
      {s && (
        <>
          <dl class="figures">
            <Figure name="Series" value={f.count(s.headStats.numSeries)} />
            {all?.limit && <Figure name="Series limit" value={<Limit of={all} />} />}
            <Figure name="Label pairs" value={f.count(s.headStats.numLabelPairs)} />
            <Figure name="Oldest sample" value={oldest > 0 && isFinite(oldest) ? <Time at={oldest} /> : '–'} />
            <Figure name="Newest sample" value={s.headStats.maxTime > 0 ? <Time at={s.headStats.maxTime} /> : '–'} />
            <Figure name="Local blocks" value={blocks.data ? f.count(blocks.data.blocks?.length ?? 0) : '–'} />
          </dl>
          {cluster && <Memory nodes={cluster.nodes} />}
          {cluster && <LongTermStorage nodes={cluster.nodes} />}
          <Retention />
          <div class="grid">
            <Top
              title="Series count by metric name"
              rows={s.seriesCountByMetricName}
              of={series}
              link={(n) => f.selector({ __name__: n })}
            />
            <Top title="Series count by label value pair" rows={s.seriesCountByLabelValuePair} of={series} link={pair} />
            <Top title="Value count by label name" rows={s.labelValueCountByLabelName} />
            <Top title="Memory usage by label name" rows={s.memoryInBytesByLabelName} show={f.bytes} />
          </div>
        </>
      )}
      <AdminForms />
      <RequestStatus of={blocks} subject="blocks" />
      {blocks.data && (
        <section class="card">
          <header>
            <h2>Blocks</h2>
            <span class="dim">On {blocks.node || 'this node'}. Block boundaries differ between nodes.</span>
          </header>
          {blocks.data.blocks?.length ? (
            <Table
              label="Blocks"
              rows={blocks.data.blocks.toSorted((a, b) => b.minTime - a.minTime)}
              id={(b) => b.ulid}
              columns={[
                { name: 'Start time', cell: (b) => <Time at={b.minTime} />, sort: (b) => b.minTime, class: 'nowrap' },
                { name: 'Duration', cell: (b) => f.age(b.maxTime - b.minTime), sort: (b) => b.maxTime - b.minTime, right: true },
                { name: 'Samples', cell: (b) => f.count(b.stats.numSamples ?? 0), sort: (b) => b.stats.numSamples ?? 0, right: true },
                { name: 'Series', cell: (b) => f.count(b.stats.numSeries ?? 0), sort: (b) => b.stats.numSeries ?? 0, right: true },
                { name: 'Chunks', cell: (b) => f.count(b.stats.numChunks ?? 0), sort: (b) => b.stats.numChunks ?? 0, right: true },
                { name: 'Compaction level', cell: (b) => b.compaction.level, sort: (b) => b.compaction.level, right: true },
                { name: 'ULID', cell: (b) => b.ulid, class: 'mono dim', wide: true },
              ]}
            />
          ) : (
            <Empty title="No blocks yet">New samples stay in memory for up to two hours.</Empty>
          )}
        </section>
      )}
    </>
  );
}

const pair = (name: string) => {
  const at = name.indexOf('=');
  return `{${f.label(name.slice(0, at), name.slice(at + 1))}}`;
};

/** Shows the series limit and the percentage in use. */
function Limit({ of }: { of: NonNullable<Cluster['series']> }) {
  const part = of.used / of.limit!;
  return (
    <span
      class={part >= 1 || of.short ? 'bad-text' : part >= 0.8 ? 'warn-text' : undefined}
      title={of.limited_by && `Limited by the capacity of ${of.limited_by}`}
    >
      {f.count(of.limit!)} <small>({(part * 100).toFixed(0)}% used)</small>
    </span>
  );
}

/**
 * Shows a ranking with a bar for each row. A full bar stands for of, or else for the largest value.
 */
function Top({ title, rows, of, link, show = f.count }: { title: string; rows: Count[]; of?: number; link?: (name: string) => string; show?: (n: number) => string }) {
  const top = of ?? Math.max(...rows.map((r) => r.value), 1);
  return (
    <section class="card top-list">
      <header>
        <h2>{title}</h2>
      </header>
      {rows.length ? (
        <ol>
          {rows.map((r) => (
            <li key={r.name}>
              <i class="share" style={{ width: `${Math.min(100, (r.value / top) * 100)}%` }} />
              {link ? (
                <a class="mono" href={href('cardinality', { match: link(r.name) })}>
                  {r.name}
                </a>
              ) : (
                <span class="mono">{r.name}</span>
              )}
              <span class="num">{show(r.value)}</span>
            </li>
          ))}
        </ol>
      ) : (
        <Empty title="No data" />
      )}
    </section>
  );
}
