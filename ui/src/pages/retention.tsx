// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { Notice, RequestStatus, Table, Time } from '../components';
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
        <Notice key={text} tone="warn" title="Retention policy">
          {text}
        </Notice>
      ))}
      {s && (
        <section class="card">
          <header>
            <h2>Retention policy</h2>
            <span class="dim">{s.policy === 'none' ? 'No rules are in effect.' : `Policy ${s.policy} is ${s.paused ? 'paused' : 'in effect'}. The first matching rule applies.`}</span>
          </header>
          <Table
            label="Retention rules"
            rows={s.rules}
            id={(r) => r.match}
            columns={[
              { name: 'Series', cell: (r) => (r.match ? <span class="mono">{r.match}</span> : s.rules.length > 1 ? 'All other series' : 'All series'), wide: true },
              { name: 'Retention', cell: (r) => r.retention, right: true },
              { name: 'Expired before', cell: (r) => (r.cutoff === undefined ? '–' : <Time at={r.cutoff} />), class: 'nowrap' },
            ]}
          />
        </section>
      )}
    </>
  );
}
