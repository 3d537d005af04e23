// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useData } from '../hooks';
import { Copy, Notice, RequestStatus } from '../components';
import { clusterStatus } from '../cluster/status';
import { Yaml } from './yaml';

export default function ConfigPage() {
  const response = useData<{ yaml: string }>('/status/config');
  const hashes = new Set(clusterStatus.use().data?.nodes.map((n) => n.config_hash).filter(Boolean));
  return (
    <>
      <div class="head">
        <h1>Configuration</h1>
        {response.data && <Copy text={response.data.yaml} />}
        <button type="button" class="small" onClick={response.reload}>
          Refresh
        </button>
      </div>
      {hashes.size > 1 && (
        <Notice tone="warn" title="The configuration differs between nodes.">
          This page shows the configuration of the node that serves it.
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
