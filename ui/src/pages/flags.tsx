// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useData } from '../hooks';
import { Empty, ServedBy, RequestStatus, Table } from '../components';
import { matcher, Search, useSearch } from '../filter';

export default function FlagsPage() {
  const response = useData<Record<string, string>>('/status/flags');
  const has = matcher(useSearch());
  const rows = Object.entries(response.data ?? {})
    .filter(([name, value]) => has(`--${name}=${value}`))
    .sort(([a], [b]) => (a < b ? -1 : 1));
  return (
    <>
      <div class="head">
        <h1>Command-line flags</h1>
        <Search hint="Filter by flag name or value" />
        <ServedBy of={response} />
      </div>
      <RequestStatus of={response} subject="flags" />
      {response.data && !rows.length && <Empty title="No matching flags" />}
      {rows.length > 0 && (
        <section class="card">
          <Table
            label="Flags"
            stacked
            rows={rows}
            id={([name]) => name}
            columns={[
              { name: 'Flag', cell: ([name]) => `--${name}`, sort: ([name]) => name, class: 'mono flag' },
              { name: 'Value', cell: ([, value]) => value || <span class="dim">–</span>, sort: ([, value]) => value, class: 'mono', wide: true },
            ]}
          />
        </section>
      )}
    </>
  );
}
