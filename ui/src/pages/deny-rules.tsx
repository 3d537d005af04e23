// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { Badge, Empty, RequestStatus, ServedBy, Table, Time } from '../components';
import { useDenyRules, type DenyRule } from '../deny';
import * as f from '../format';
import { QueryText } from '../query-text';

const kindOf = (r: DenyRule) => (r.selector ? 'samples' : r.query ? 'query' : r.pattern ? 'queries' : 'dashboard');

function effectOf({ selector, denied }: DenyRule) {
  if (denied === undefined) return 'Unknown';
  return selector ? `${f.plural(denied, 'sample')} dropped` : `${f.plural(denied, 'query', 'queries')} refused`;
}

export default function DenyRulesPage() {
  const response = useDenyRules(5000, true);
  const rules = response.data ?? [];
  return (
    <>
      <div class="head">
        <h1>Deny rules</h1>
        <ServedBy of={response} />
      </div>
      <RequestStatus of={response} subject="deny rules" />
      <section class="card">
        <header>
          <h2>Rules in force</h2>
          <span class="dim">
            All nodes drop these samples and refuse these queries. <code>deucalion deny remove ID</code> ends a rule before it expires. Each
            node counts the effect since its start.
          </span>
        </header>
        {response.data && !rules.length && (
          <Empty title="No deny rules">
            <code>deucalion deny</code> adds one.
          </Empty>
        )}
        {rules.length > 0 && (
          <Table<DenyRule>
            label="Deny rules"
            stacked
            rows={rules}
            id={(r) => r.id}
            columns={[
              { name: 'ID', class: 'nowrap', cell: (r) => <span class="mono">{r.id}</span> },
              { name: 'Denies', cell: (r) => <Badge tone="warn">{kindOf(r)}</Badge>, sort: kindOf },
              { name: 'Match', wide: true, cell: (r) => <QueryText text={r.selector || r.query || r.pattern || r.dashboard} /> },
              { name: 'Reason', wide: true, cell: (r) => r.reason },
              { name: 'Added', class: 'nowrap', cell: (r) => <Added of={r} />, sort: (r) => Date.parse(r.added) },
              { name: 'Expires', class: 'nowrap', cell: (r) => <Time at={r.expires} />, sort: (r) => Date.parse(r.expires) },
              { name: 'Effect', class: 'nowrap', cell: effectOf, sort: (r) => r.denied ?? -1 },
            ]}
          />
        )}
      </section>
    </>
  );
}

function Added({ of }: { of: DenyRule }) {
  return (
    <>
      <Time at={of.added} ago />
      {of.added_by && <div class="dim">by {of.added_by}</div>}
    </>
  );
}
