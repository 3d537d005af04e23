// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import type { Action } from '../action';
import { Badge, Empty, Notice, RequestStatus, Table, type Tone } from '../components';
import type { Loaded } from '../hooks';
import { Message } from '../message';
import { AdminRequirement, useAdmin } from '../role';
import { deleteSnapshot } from './actions';

/** A user snapshot, and the nodes that have a copy of it. */
export interface Snapshot {
  name: string;
  state: string;
  nodes: string[];
}

const states: Record<string, { tone: Tone; meaning: string } | undefined> = {
  creating: { tone: 'info', meaning: 'The call has not succeeded yet.' },
  kept: { tone: 'ok', meaning: 'No node drops its copy, even if its disk is full.' },
  removed: { tone: 'dim', meaning: 'It was removed on one node. The others drop their copies when they need the space.' },
  deleting: { tone: 'warn', meaning: 'It was deleted, and a node has yet to drop its copy.' },
};

/** Lists the user snapshots of all nodes. */
export function Snapshots({ list, onAction }: { list: Loaded<Snapshot[]>; onAction: (a: Action) => void }) {
  // A delete needs no quorum, because it may be what frees a full disk.
  const disabled = !useAdmin().enabled || !!list.error;
  const deleteButton = (s: Snapshot) => (
    <button type="button" class="small" disabled={disabled} onClick={() => onAction(deleteSnapshot(s.name))}>
      Delete
    </button>
  );
  return (
    <section class="card snapshots">
      <header>
        <h2>Snapshots</h2>
        <AdminRequirement />
        {!!list.data?.length && <span class="dim">They keep disk space in use until you delete them.</span>}
      </header>
      {/* At the top of the page, these warnings would displace the health of the cluster. */}
      <RequestStatus of={{ ...list, warnings: [] }} subject="snapshots" />
      {!!list.warnings?.length && (
        <Notice tone="warn">
          <Message text={list.warnings.join('\n')} summary="The snapshots of nodes that do not respond are not listed." />
        </Notice>
      )}
      {list.data?.length === 0 && <Empty title="No snapshots" />}
      {!!list.data?.length && (
        <Table
          label="Snapshots"
          stacked
          rows={list.data.toReversed()}
          id={(s) => s.name}
          columns={[
            { name: 'Name', cell: (s) => s.name, sort: (s) => s.name, class: 'mono nowrap' },
            { name: 'State', cell: (s) => <Badge tone={states[s.state]?.tone} title={states[s.state]?.meaning}>{s.state}</Badge>, sort: (s) => s.state },
            { name: 'Nodes', cell: (s) => s.nodes.join(', '), wide: true },
            { name: 'Action', class: 'nowrap', cell: deleteButton },
          ]}
        />
      )}
    </section>
  );
}
