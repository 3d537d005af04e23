// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The admin actions of the Cluster page.
import type { Action } from '../action';
import { call } from '../api';
import * as f from '../format';
import { outcomeOf, type Outcome } from '../outcome';
import type { Cluster, ClusterNode } from '../types';
import { heldOnlyBy } from './differences';

const post = <T,>(path: string, params = {}, timeout = 60_000) =>
  call<T>(`/admin${path}`, params, { method: 'POST', timeout });

export const transfer = (id = ''): Action => ({
  title: id ? `Transfer leadership to ${id}?` : 'Transfer leadership to another node?',
  description: 'Writes pause briefly. Rule evaluation and alerting continue from their current state.',
  name: 'Transferring leadership',
  button: 'Transfer',
  needsQuorum: true,
  run: () =>
    outcomeOf(post<{ leader: string }>('/cluster/transfer_leader', id ? { id } : {}), ({ leader }) => `Leadership transferred to ${leader || 'another node'}.`),
});

/** Returns what the user must know before a node is removed. */
function removalWarning(cluster: Cluster, node: ClusterNode): string {
  const warnings = [];
  if (node.voter && cluster.voters === 3) {
    warnings.push('Two voters will remain, and they tolerate no failure: if either stops, all writes stop. Add a third node soon.');
  }
  const held = heldOnlyBy(cluster, node.id);
  if (held.length) {
    warnings.push(`${node.id} is the last voter with the values in effect of ${held.join(', ')}, so first give the other nodes its flags and files.`);
  }
  return warnings.join(' ');
}

export function remove(cluster: Cluster, node: ClusterNode): Action {
  const { id } = node;
  // The node may have returned while the question was open.
  const request = () => post('/cluster/remove_peer', { id, if_unreachable: true });
  return {
    title: `Remove ${id} from the cluster?`,
    description: `Remove ${id} only if it is permanently lost. Its data is replicated on the other nodes. It can rejoin only with an empty data directory.`,
    warning: removalWarning(cluster, node),
    name: `Removing ${id}`,
    button: `Remove ${id}`,
    danger: true,
    needsQuorum: true,
    run: () => outcomeOf(request(), () => `${id} was removed from the cluster.`, `${id} is no longer a member of the cluster.`),
  };
}

export const snapshot: Action = {
  title: 'Create a TSDB snapshot?',
  description:
    'Every node writes a snapshot of the same state to snapshots/ in its data directory. ' +
    'A snapshot uses hard links, so it needs little disk space at first and more as its blocks are replaced.',
  name: 'Creating a snapshot',
  button: 'Create',
  needsQuorum: true,
  run: () => outcomeOf(post<{ name: string }>('/tsdb/snapshot', {}, Infinity), ({ name }) => `Created snapshot ${name}.`),
};

export const deleteSnapshot = (name: string): Action => ({
  title: 'Delete this snapshot?',
  description: `Every node deletes its copy of ${name}. This cannot be undone.`,
  name: 'Deleting a snapshot',
  button: 'Delete',
  danger: true,
  run: () => outcomeOf(post('/tsdb/snapshots/delete', { name }), () => `Deleted snapshot ${name}.`, `No node has the snapshot ${name}.`),
});

interface Digest {
  result: string;
  index: number;
  differing?: string[];
  nodes: { id: string; missing?: string }[];
}

function describeDigest({ result, index, differing, nodes }: Digest): string | Outcome {
  if (result === 'equal') return `All nodes have identical data at log index ${f.count(index)}.`;
  const warnings = nodes.flatMap((n) => (n.missing ? [`Node ${n.id} was not checked: ${n.missing}`] : []));
  if (result === 'mismatch') return { tone: 'bad', title: `Data differs on ${differing?.join(', ') || 'some nodes'}.`, text: '', warnings };
  return { tone: 'warn', title: 'Incomplete', text: 'No difference was found.', warnings };
}

export const consistencyCheck: Action = {
  title: 'Run a consistency check?',
  description: 'Every node reads and hashes all of its data. This can take several minutes and adds disk load.',
  name: 'Checking consistency',
  button: 'Run check',
  needsQuorum: true,
  run: () => outcomeOf(post<Digest>('/cluster/digest', {}, Infinity), describeDigest),
};
