// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The admin actions of the Cluster page, and the dialog that runs them.
import { useState } from 'preact/hooks';
import { call } from '../api';
import { Dialog } from '../components';
import { serverNow } from '../clock';
import * as f from '../format';
import { useNow } from '../hooks';
import { outcomeOf, OutcomeNotice, type Outcome } from '../outcome';
import { useAdmin } from '../role';

/** An admin operation that the user must confirm. */
export interface Action {
  title: string;
  description: string;
  button: string;
  dismiss?: string; // The text of the other button, if "Cancel" would be ambiguous.
  danger?: boolean;
  run: () => Promise<Outcome>;
}

const post = <T,>(path: string, params = {}, timeout = 60_000) =>
  call<T>(`/admin${path}`, params, { method: 'POST', timeout });

export const transfer = (id = ''): Action => ({
  title: id ? `Transfer leadership to ${id}?` : 'Transfer leadership to another node?',
  description: 'Writes pause briefly. Rule evaluation and alerting continue from their current state.',
  button: 'Transfer',
  run: () =>
    outcomeOf(post<{ leader: string }>('/cluster/transfer_leader', id ? { id } : {}), ({ leader }) => `Leadership transferred to ${leader || 'another node'}.`),
});

/** held lists the settings that other nodes inherit from this node alone. */
export const remove = (id: string, held: string[]): Action => ({
  title: `Remove ${id} from the cluster?`,
  description:
    `Remove ${id} only if it is permanently lost. Its data is replicated on the other nodes. ` +
    'It can rejoin only with an empty data directory.' +
    (held.length
      ? ` It is the last voter with the values in effect of ${held.join(', ')}, so first give the other nodes its flags and files.`
      : ''),
  button: `Remove ${id}`,
  danger: true,
  // The node may have returned while the question was open.
  run: () => outcomeOf(post('/cluster/remove_peer', { id, if_unreachable: true }), () => `${id} was removed from the cluster.`),
});

export const snapshot: Action = {
  title: 'Create a TSDB snapshot?',
  description:
    'Every node writes a snapshot of the same state to snapshots/ in its data directory. ' +
    'A snapshot uses hard links, so it needs little disk space at first and more as its blocks are replaced.',
  button: 'Create',
  run: () => outcomeOf(post<{ name: string }>('/tsdb/snapshot', {}, Infinity), ({ name }) => `Created snapshot ${name}.`),
};

export const deleteSnapshot = (name: string): Action => ({
  title: 'Delete this snapshot?',
  description: `Every node deletes its copy of ${name}. This cannot be undone.`,
  button: 'Delete',
  danger: true,
  run: () => outcomeOf(post('/tsdb/snapshots/delete', { name }), () => `Deleted snapshot ${name}.`),
});

interface Digest {
  result: string;
  index: number;
  differing?: string[];
  nodes: { id: string; missing?: string }[];
}

function describeDigest({ result, index, differing, nodes }: Digest): string | Outcome {
  if (result === 'equal') return `All nodes have identical data at log index ${f.count(index)}.`;
  const unchecked = nodes.flatMap((n) => (n.missing ? [`Node ${n.id} was not checked: ${n.missing}.`] : []));
  if (result === 'mismatch') return { tone: 'bad', title: `Data differs on ${differing?.join(', ') || 'some nodes'}.`, text: unchecked.join(' ') };
  return { tone: 'warn', title: 'Incomplete', text: `No difference was found. ${unchecked.join(' ')}` };
}

export const consistencyCheck: Action = {
  title: 'Run a consistency check?',
  description: 'Every node reads and hashes all of its data. This can take several minutes and adds disk load.',
  button: 'Run check',
  run: () => outcomeOf(post<Digest>('/cluster/digest', {}, Infinity), describeDigest),
};

/** Asks for confirmation, runs the action, shows its outcome, and then calls onEnd. */
export function ConfirmDialog({ action, onClose, onEnd }: { action: Action; onClose: () => void; onEnd?: () => void }) {
  const [{ since, outcome }, setState] = useState<{ since?: number; outcome?: Outcome }>({});
  const { enabled } = useAdmin();
  const act = async () => {
    setState({ since: serverNow() });
    setState({ outcome: await action.run() });
    onEnd?.();
  };
  return (
    <Dialog title={action.title} onClose={onClose}>
      <p>{action.description}</p>
      {since && <Running since={since} />}
      <OutcomeNotice of={outcome} />
      <div class="row end">
        <button type="button" class="btn" onClick={onClose}>
          {outcome || since ? 'Close' : (action.dismiss ?? 'Cancel')}
        </button>
        {(!outcome || outcome.failed) && (
          <button type="button" class={`btn ${action.danger ? 'danger' : 'main'}`} disabled={!!since || !enabled} onClick={act}>
            {outcome ? 'Retry' : action.button}
          </button>
        )}
      </div>
    </Dialog>
  );
}

function Running({ since }: { since: number }) {
  return (
    <p class="dim" role="status">
      Running for {f.age(useNow() - since)}…
    </p>
  );
}
