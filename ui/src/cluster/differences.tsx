// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import type { ClusterNode } from '../types';

/** Lists the cluster-wide settings whose value on this node differs from the value in effect. */
export function SettingsDifferences({ node }: { node: ClusterNode }) {
  if (!node.settings_differences?.length) return null;
  return (
    <div class="differences body">
      <h3 class="warn-text">Settings mismatch</h3>
      <dl>
        {node.settings_differences.map((d) => (
          <div key={d.setting}>
            <dt class="mono dim">{d.setting}</dt>
            <dd>
              <strong class="warn-text">{d.value}</strong> on this node, <strong>{d.in_effect}</strong> in effect
            </dd>
          </div>
        ))}
      </dl>
    </div>
  );
}
