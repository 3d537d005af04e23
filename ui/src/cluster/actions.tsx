// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The admin actions of the Cluster page, and the dialog that runs them.
import { useState } from 'preact/hooks';
import { call, message } from '../api';
import { Dialog, Notice } from '../components';
import { serverNow } from '../clock';
import * as f from '../format';
import { useNow } from '../hooks';

/** An admin operation that the user must confirm. */
export interface Action {
  title: string;
  description: string;
  button: string;
  dismiss?: string; // The text of the other button, if "Cancel" would be ambiguous.
  danger?: boolean;
  run: () => Promise<string>; // Resolves to the success message.
}

const post = <T,>(path: string, params = {}, timeout = 60_000) =>
  call<T>(`/admin${path}`, params, { method: 'POST', timeout });

export const transfer = (id = ''): Action => ({
  title: id ? `Transfer leadership to ${id}?` : 'Transfer leadership to another node?',
  description: 'Writes pause briefly. Rule evaluation and alerting continue from their current state.',
  button: 'Transfer',
  run: async () => {
    const { data } = await post<{ leader: string }>('/cluster/transfer_leader', id ? { id } : {});
    return `Leadership transferred to ${data.leader || 'another node'}.`;
  },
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
  run: async () => {
    await post('/cluster/remove_peer', { id });
    return `${id} was removed from the cluster.`;
  },
});

export const snapshot: Action = {
  title: 'Create a TSDB snapshot?',
  description:
    'Every node writes a snapshot of the same state to snapshots/ in its data directory. ' +
    'A snapshot uses hard links, so it needs little disk space at first and more as its blocks are replaced.',
  button: 'Create',
  run: async () => {
    const { data, warnings } = await post<{ name: string }>('/tsdb/snapshot', {}, Infinity);
    return [`Created snapshot ${data.name}.`, ...warnings].join(' ');
  },
};

export const consistencyCheck: Action = {
  title: 'Run a consistency check?',
  description: 'Every node reads and hashes all of its data. This can take several minutes and adds disk load.',
  button: 'Run check',
  run: async () => {
    const { data } = await post<{ result: string; index: number; differing?: string[] }>('/cluster/digest', {}, Infinity);
    if (data.result === 'equal') return `All nodes have identical data at log index ${f.count(data.index)}.`;
    if (data.differing?.length) return `Data differs on ${data.differing.join(', ')}.`;
    return 'Some nodes could not be checked. The others have identical data.';
  },
};

/** Asks for confirmation, runs the action, and shows the result. */
export function ConfirmDialog({ action, onClose }: { action: Action; onClose: () => void }) {
  const [state, setState] = useState<{ since?: number; done?: string; error?: string }>({});
  const act = async () => {
    setState({ since: serverNow() });
    try {
      setState({ done: await action.run() });
    } catch (e) {
      setState({ error: message(e) });
    }
  };
  return (
    <Dialog title={action.title} onClose={onClose}>
      <p>{action.description}</p>
      {state.since && <Running since={state.since} />}
      {state.done && <Notice tone="ok">{state.done}</Notice>}
      {state.error && (
        <Notice tone="bad" title="Operation failed">
          {state.error}
        </Notice>
      )}
      <div class="row end">
        <button type="button" class="btn" onClick={onClose}>
          {state.done || state.since ? 'Close' : (action.dismiss ?? 'Cancel')}
        </button>
        {!state.done && (
          <button type="button" class={`btn ${action.danger ? 'danger' : 'main'}`} disabled={!!state.since} onClick={act}>
            {state.error ? 'Retry' : action.button}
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
