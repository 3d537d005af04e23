// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { Time } from '../components';
import type { ClusterNode } from '../types';

/** Lists the degraded conditions of a node, each with its reason, duration and detail. */
export function DegradedConditions({ node }: { node: ClusterNode }) {
  if (!node.degraded?.length) return null;
  return (
    <div class="conditions body">
      <h3 class="warn-text">Degraded</h3>
      <dl>
        {node.degraded.map((d) => (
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
