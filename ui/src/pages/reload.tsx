// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { clusterStatus } from '../cluster/status';
import { Notice } from '../components';
import { Message } from '../message';

/** Says on which nodes the last reload has failed, with each cause once. */
export function ReloadNotice() {
  const nodesByCause = new Map<string, string[]>();
  for (const n of clusterStatus.use().data?.nodes ?? []) {
    const cause = n.pushed_config?.error ?? n.reload_error;
    if (cause && n.role !== 'unreachable') nodesByCause.set(cause, [...(nodesByCause.get(cause) ?? []), n.id]);
  }
  return [...nodesByCause].map(([cause, ids]) => (
    <Notice key={cause} tone="bad" title={`The last reload failed on ${ids.join(', ')}`}>
      <p>{ids.length > 1 ? 'These nodes keep their' : 'This node keeps its'} previous configuration and rules.</p>
      <div class="mono error">
        <Message text={cause} />
      </div>
    </Notice>
  ));
}
