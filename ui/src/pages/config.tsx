// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useEffect, useRef } from 'preact/hooks';
import { hasQuorum } from '../api';
import { useData } from '../hooks';
import { Badge, Copy, Notice, RequestStatus, ServedBy } from '../components';
import { clusterStatus } from '../cluster/status';
import type { Cluster } from '../types';
import { ReloadNotice } from './reload';
import { Yaml } from './yaml';

export default function ConfigPage() {
  const response = useData<{ yaml: string }>('/status/config');
  const cluster = clusterStatus.use().data;
  const version = cluster?.configuration.nodes.find((n) => n.id === response.node)?.version;
  // The text must not stay behind the state that is shown with it.
  const loaded = cluster && JSON.stringify([cluster.nodes.map((n) => n.config_hash), cluster.configuration.nodes.map((n) => n.version)]);
  const shown = useRef(loaded);
  useEffect(() => {
    if (shown.current !== undefined && shown.current !== loaded) response.reload();
    shown.current = loaded;
  }, [loaded]);
  return (
    <>
      <div class="head">
        <h1>Configuration</h1>
        {!!version && <Badge tone="info">pushed version {version}</Badge>}
        {response.data && <Copy text={response.data.yaml} />}
        <button type="button" class="small" onClick={response.reload}>
          Refresh
        </button>
        <ServedBy of={response} />
      </div>
      <ReloadNotice />
      {cluster && response.node && <Rollout cluster={cluster} id={response.node} />}
      <RequestStatus of={response} subject="configuration" />
      {response.data && (
        <section class="card">
          <Yaml text={response.data.yaml} />
        </section>
      )}
    </>
  );
}

/**
 * Says whether the text of the given node is in effect, and which other nodes deviate. Failed
 * reloads are left to ReloadNotice.
 */
function Rollout({ cluster, id }: { cluster: Cluster; id: string }) {
  // The states compare a node with the agreed configuration, which an island does not follow.
  if (cluster.nodes.find((n) => n.id === id)?.island?.since) {
    return (
      <Notice tone="info" title={`This text of ${id} is in effect on ${id}.`}>
        In island mode, a node scrapes and alerts with its own files. Afterward, the configuration of the majority applies.
      </Notice>
    );
  }
  const own = cluster.configuration.nodes.find((n) => n.id === id);
  if (!own) return null;
  if (own.state !== 'unreachable' && !hasQuorum(cluster)) {
    return <Notice tone="warn" title={`Without a quorum, this text of ${id} cannot be compared with that of the majority.`} />;
  }
  const others = cluster.configuration.nodes.filter((n) => n !== own && (n.state === 'differs' || n.state === 'pending'));
  const hashes = new Set(cluster.nodes.filter((n) => !n.reload_error).map((n) => n.config_hash).filter(Boolean));
  const needsNoDetail = own.state === 'agrees' || own.state === 'reload_failed';
  if (needsNoDetail && !others.length && hashes.size < 2) return null;
  const titles = {
    agrees: `This text of ${id} is in effect.`,
    differs: `The files of ${id} are not in effect.`, // Its text has the external labels that are.
    reload_failed: `This is the previous text of ${id}.`,
    pending: `This text of ${id} is not in effect yet.`,
    unreachable: `It is not known whether this text of ${id} is in effect.`,
  };
  const deviating = needsNoDetail ? others : [own, ...others];
  return (
    <Notice tone={own.state === 'agrees' ? 'info' : 'warn'} title={titles[own.state]}>
      {!deviating.length && 'The files differ between nodes, but only in parts that each node applies on its own.'}
      {deviating.map((n) => (
        <p key={n.id}>
          Node {n.id} {n.detail}.
        </p>
      ))}
    </Notice>
  );
}
