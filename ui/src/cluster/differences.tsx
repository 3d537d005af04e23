// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import type { Cluster, ClusterNode, ConfigSection } from '../types';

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
            <Inherited from={d.inherited_from} />
          </div>
        ))}
      </dl>
    </div>
  );
}

function Inherited({ from }: { from?: string[] }) {
  return from?.length ? <dd class="dim">Inherited from {from.join(', ')}. No vote until this node matches.</dd> : null;
}

/** Returns the settings and sections that other nodes inherit from this node alone. */
export function heldOnlyBy(cluster: Cluster, id: string) {
  const fromNode = (d: { inherited_from?: string[] }) => d.inherited_from?.join() === id;
  const names = cluster.nodes.flatMap((n) => [
    ...(n.settings_differences ?? []).filter(fromNode).map((d) => d.setting),
    ...differingSections(cluster, n).filter(fromNode).map((d) => d.section),
  ]);
  return [...new Set(names)];
}

/** Returns the node's part of the rollout status. */
export const rolloutOf = (cluster: Cluster, node: ClusterNode) => cluster.configuration.nodes.find((n) => n.id === node.id);

/** Returns the differing sections of a node, without the settings that SettingsDifferences shows. */
const differingSections = (cluster: Cluster, node: ClusterNode) =>
  rolloutOf(cluster, node)?.differences?.filter((d) => !node.settings_differences?.some((s) => s.setting === d.section)) ?? [];

/** Lists the sections in which the node's files differ from the configuration in effect. */
export function ConfigurationDifferences({ cluster, node }: { cluster: Cluster; node: ClusterNode }) {
  return (
    <>
      <Sections title="Differs from the configuration in effect" sections={differingSections(cluster, node)} warn />
      <Sections title="Specific to this node" sections={rolloutOf(cluster, node)?.own ?? []} />
    </>
  );
}

function Sections({ title, sections, warn }: { title: string; sections: ConfigSection[]; warn?: boolean }) {
  if (!sections.length) return null;
  return (
    <div class="differences body">
      <h3 class={warn ? 'warn-text' : undefined}>{title}</h3>
      <dl>
        {sections.map((s) => (
          <div key={s.section}>
            <dt class="mono dim">{s.section}</dt>
            <dd>
              {s.items?.join(', ') ?? 'compared as a whole'}
              {s.omitted ? ` and ${s.omitted} more` : ''}
            </dd>
            <Inherited from={s.inherited_from} />
          </div>
        ))}
      </dl>
    </div>
  );
}
