// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useState } from 'preact/hooks';
import { call } from '../api';
import { Dialog, Notice, RequestStatus, Time } from '../components';
import * as f from '../format';
import { useData } from '../hooks';
import { outcomeOf, OutcomeNotice, type Outcome } from '../outcome';
import type { RetentionStatus } from '../types';
import { Failure, post, useRequest } from './request';

export function CleanTombstones({ onChange }: { onChange: () => void }) {
  const [asking, setAsking] = useState(false);
  const [outcome, setOutcome] = useState<Outcome>();
  const request = useRequest();
  const clean = (acceptedWindow?: number) =>
    request.run(async () => {
      setAsking(false);
      setOutcome(undefined);
      const { hidden } = (await call<RetentionStatus>('/status/retention')).data;
      if (hidden && hidden.until !== acceptedWindow) return setAsking(true);
      setOutcome(await outcomeOf(post('clean_tombstones', {}, Infinity), () => 'The blocks of all live nodes were cleaned.'));
      onChange();
    });
  return (
    <>
      <p>Deleted samples use disk space until their blocks are compacted. Cleaning frees that space now.</p>
      <div class="row">
        <button type="button" class="btn" disabled={request.busy} onClick={() => setAsking(true)}>
          {request.busy ? 'Cleaning…' : 'Clean tombstones'}
        </button>
      </div>
      <OutcomeNotice of={outcome} />
      <Failure title="Cannot check whether the retention hides samples, so nothing was cleaned" error={request.error} />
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
  const samples = hidden?.rules.reduce((sum, r) => sum + r.samples, 0) ?? 0;
  return (
    <Dialog title="Clean tombstones?" onClose={onClose}>
      <p>Every node rewrites the blocks that contain deleted samples. This can take several minutes and adds disk load.</p>
      <RequestStatus of={status} subject="the retention policy" />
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
        <button type="button" class="btn danger" disabled={!status.data || !!status.error || (hidden && accepted !== hidden.until)} onClick={() => onConfirm(accepted)}>
          Clean
        </button>
      </div>
    </Dialog>
  );
}
