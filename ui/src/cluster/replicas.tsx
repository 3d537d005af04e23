// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import * as f from '../format';
import { useNow } from '../hooks';
import { Badge, Table, Time } from '../components';
import type { Sender } from '../types';

/**
 * A replica is marked as silent when its newest sample is older than this, in milliseconds. It
 * matches the DeucalionReplicaSilent alert.
 */
const silenceThreshold = 5 * 60_000;

/** Lists the replicas of HA pairs that send to the cluster. Renders nothing if there are none. */
export function Replicas({ all }: { all: Sender[] }) {
  const now = useNow();
  if (!all.length) return null;
  const silent = (s: Sender) => now - s.newest > silenceThreshold;
  // If all replicas are silent, the cause is probably elsewhere, so none is marked.
  const anyActive = !all.every(silent);
  return (
    <section class="card">
      <header>
        <h2>HA replicas</h2>
        <span class="dim">Each series is stored from one elected replica. The others are on standby.</span>
      </header>
      <Table
        label="HA replicas"
        rows={all}
        id={(s) => s.name}
        columns={[
          { name: 'Replica', cell: (s) => s.name, sort: (s) => s.name, class: 'mono', wide: true },
          {
            name: 'Newest sample',
            cell: (s) => (
              <>
                {anyActive && silent(s) && <Badge tone="warn">silent</Badge>} <Time at={s.newest} ago />
              </>
            ),
            sort: (s) => s.newest,
            right: true,
          },
          { name: 'Series elected for', cell: (s) => f.count(s.series), sort: (s) => s.series, right: true },
        ]}
      />
    </section>
  );
}
