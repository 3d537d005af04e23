// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useState } from 'preact/hooks';
import { ActionStatus, NeedsQuorum, useAction } from '../action';
import { call } from '../api';
import { Dialog, Notice, RequestStatus, Time } from '../components';
import * as f from '../format';
import { useData } from '../hooks';
import { failure, outcomeOf, type Outcome } from '../outcome';
import { useAdmin } from '../role';
import type { RetentionStatus } from '../types';
import { post } from './request';

const undoWindowOpened: Outcome = { tone: 'warn', title: 'Nothing was cleaned', text: 'A change of the retention has opened an undo window meanwhile.' };

export function CleanTombstones() {
  const [asking, setAsking] = useState(false);
  const action = useAction();
  const checkAndClean = async (acceptedWindow?: number) => {
    try {
      const { hidden } = (await call<RetentionStatus>('/status/retention')).data;
      if (hidden && hidden.until !== acceptedWindow) {
        setAsking(true);
        return undoWindowOpened;
      }
    } catch (e) {
      return failure('Cannot check whether the retention hides samples, so nothing was cleaned', e);
    }
    return outcomeOf(post('clean_tombstones', {}, Infinity), () => 'The blocks of all live nodes were cleaned.');
  };
  const clean = (acceptedWindow?: number) => {
    setAsking(false);
    void action.run('Cleaning tombstones', () => checkAndClean(acceptedWindow));
  };
  return (
    <>
      <p>Deleted samples use disk space until their blocks are compacted. Cleaning frees that space now, unless a snapshot holds the samples.</p>
      <div class="row">
        <button type="button" class="btn" aria-disabled={action.busy} onClick={() => setAsking(!action.busy)}>
          Clean tombstones
        </button>
      </div>
      <ActionStatus of={action} />
      {asking && <Confirmation onConfirm={clean} onClose={() => setAsking(false)} />}
    </>
  );
}

/**
 * Fetches the retention status itself, because the page's copy may predate a change. onConfirm gets
 * the end of the undo window that the user has given up, if any.
 */
function Confirmation({ onConfirm, onClose }: { onConfirm: (acceptedWindow?: number) => void; onClose: () => void }) {
  const status = useData<RetentionStatus>('/status/retention', {}, 2000);
  const [accepted, setAccepted] = useState<number>();
  const hidden = status.data?.hidden;
  const { enabled, hasLeader } = useAdmin();
  const ready = enabled && hasLeader && !!status.data && !status.error;
  const samples = hidden?.rules.reduce((sum, r) => sum + r.samples, 0) ?? 0;
  return (
    <Dialog title="Clean tombstones?" onClose={onClose}>
      <p>Every node rewrites the blocks that contain deleted samples. This can take several minutes and adds disk load.</p>
      <RequestStatus of={status} subject="the retention policy" />
      {!hasLeader && <NeedsQuorum />}
      {hidden && (
        <Notice tone="bad" title="This ends the undo window">
          A recent change of the retention hides {hidden.incomplete ? 'an unknown number of samples' : `about ${f.plural(samples, 'sample')}`}, and can
          be undone until <Time at={hidden.until} />. Cleaning permanently destroys the hidden samples on the nodes.
        </Notice>
      )}
      {hidden && (
        <label class="check">
          <input type="checkbox" checked={accepted === hidden.until} onChange={(e) => setAccepted(e.currentTarget.checked ? hidden.until : undefined)} />
          Destroy the hidden samples
        </label>
      )}
      <div class="row end">
        <button type="button" class="btn" onClick={onClose}>
          Cancel
        </button>
        <button type="button" class="btn danger" disabled={!ready || (hidden && accepted !== hidden.until)} onClick={() => onConfirm(accepted)}>
          Clean
        </button>
      </div>
    </Dialog>
  );
}
