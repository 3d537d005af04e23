// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useEffect, useRef } from 'preact/hooks';
import { useData } from '../hooks';
import { Badge, Copy, Notice, RequestStatus, ServedBy } from '../components';
import { clusterStatus } from '../cluster/status';
import { Yaml } from './yaml';

export default function ConfigPage() {
  const response = useData<{ yaml: string }>('/status/config');
  const cluster = clusterStatus.use().data;
  const hashes = new Set(cluster?.nodes.map((n) => n.config_hash).filter(Boolean));
  const version = cluster?.configuration.nodes.find((n) => n.id === response.node)?.version;
  // The text must not stay behind the version that is shown with it.
  const shownVersion = useRef(version);
  useEffect(() => {
    if (version === undefined) return;
    if (shownVersion.current !== undefined && shownVersion.current !== version) response.reload();
    shownVersion.current = version;
  }, [version]);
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
      {hashes.size > 1 && (
        <Notice tone="warn" title="The configuration differs between nodes.">
          This page shows the configuration of {response.node || 'the node that serves it'}.
        </Notice>
      )}
      <RequestStatus of={response} subject="configuration" />
      {response.data && (
        <section class="card">
          <Yaml text={response.data.yaml} />
        </section>
      )}
    </>
  );
}
