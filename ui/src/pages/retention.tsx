// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { Notice, RequestStatus, Table, Time } from '../components';
import * as f from '../format';
import { useData } from '../hooks';
import type { RetentionStatus } from '../types';

/** Shows the retention policy that is in effect, with the cutoff of each rule. */
export function Retention() {
  const status = useData<RetentionStatus>('/status/retention', {}, 30_000);
  const s = status.data;
  return (
    <>
      <RequestStatus of={status} subject="the retention policy" />
      {s?.warnings?.map((text) => (
        <Notice key={text} tone="warn" title="Retention">
          {text}
        </Notice>
      ))}
      {s?.hidden && <HiddenSamples hidden={s.hidden} />}
      {s && (
        <section class="card">
          <header>
            <h2>Retention policy</h2>
            <span class="dim">{s.policy === 'none' ? 'No rules are in effect.' : `Policy ${s.policy} is ${s.paused ? 'paused' : 'in effect'}. The first matching rule applies.`} {describeLimits(s.limits)} {s.undo_window && `Undo window: ${s.undo_window}.`}</span>
          </header>
          <Table
            label="Retention rules"
            rows={s.rules}
            id={(r) => r.match}
            columns={[
              { name: 'Series', cell: (r) => (r.match ? <span class="mono">{r.match}</span> : s.rules.length > 1 ? 'All other series' : 'All series'), wide: true },
              { name: 'Retention', cell: (r) => (r.retention === 'forever' && s.limits?.size_bytes && s.limits.bucket !== 'forever' ? 'size limit' : r.retention), right: true },
              { name: 'Expired before', cell: (r) => (r.cutoff === undefined ? '–' : <Time at={r.cutoff} />), class: 'nowrap' },
            ]}
          />
        </section>
      )}
    </>
  );
}

function describeLimits(limits: RetentionStatus['limits']): string {
  const size = limits?.size_bytes ? `Size limit: ${f.bytes(limits.size_bytes)} per node. ` : '';
  const times = limits?.bucket ? `Time limits: ${limits.nodes} on the nodes, ${limits.bucket} in the bucket.` : '';
  return size + times.replaceAll('forever', 'none');
}

/** Shows the samples that a revert of the retention settings would bring back. */
function HiddenSamples({ hidden }: { hidden: NonNullable<RetentionStatus['hidden']> }) {
  return (
    <>
      {hidden.incomplete && (
        <Notice tone="warn" title="The count of the hidden samples is incomplete">
          {hidden.incomplete}
        </Notice>
      )}
      {hidden.rules.length > 0 && (
        <section class="card">
          <header>
            <h2>Hidden samples</h2>
            <span class="dim">The retention has changed{hidden.changes && `: ${hidden.changes.join('; ')}`}. To get these samples back, revert the change before they are removed.</span>
          </header>
          <Table
            label="Hidden samples by rule"
            rows={hidden.rules}
            id={(r) => r.match}
            columns={[
              { name: 'Rule', cell: (r) => (r.match ? <span class="mono">{r.match}</span> : 'Series without a rule'), wide: true },
              { name: 'Samples', cell: (r) => f.count(r.samples), right: true },
              { name: 'Series', cell: (r) => f.count(r.series), right: true },
              { name: 'Per node', cell: (r) => f.bytes(r.local_bytes), right: true },
              { name: 'In bucket', cell: (r) => f.bytes(r.bucket_bytes), right: true },
              { name: 'Oldest', cell: (r) => (r.min_time === undefined ? '–' : <Time at={r.min_time} />), class: 'nowrap' },
              { name: 'Newest', cell: (r) => (r.max_time === undefined ? '–' : <Time at={r.max_time} />), class: 'nowrap' },
              { name: 'Removed from', cell: (r) => <Time at={r.removed_from} />, class: 'nowrap' },
            ]}
          />
        </section>
      )}
    </>
  );
}
