// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { Time } from '../components';
import type { ClusterNode } from '../types';

/** The conditions that compare a node with the agreed configuration, which an island does not follow. */
const comparisons = ['rules_differ', 'scrape_config_differs', 'remote_write_differs'];

/** Lists the degraded conditions of a node, each with its reason, duration and detail. */
export function DegradedConditions({ node }: { node: ClusterNode }) {
  const conditions = node.degraded?.filter((d) => !node.island?.since || !comparisons.includes(d.reason));
  if (!conditions?.length) return null;
  return (
    <div class="conditions body">
      <h3 class="warn-text">Degraded</h3>
      <dl>
        {conditions.map((d) => (
          <div key={d.reason}>
            <dt>
              <strong class="mono">{d.reason}</strong>{' '}
              <span class="dim">
                for <Time at={d.since} elapsed />
              </span>
            </dt>
            <dd>{d.detail}</dd>
          </div>
        ))}
      </dl>
    </div>
  );
}
