// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useState } from 'preact/hooks';
import { message } from '../api';
import { Dialog, Loading, Notice, Time } from '../components';
import * as f from '../format';
import { useData } from '../hooks';
import type { RetentionStatus } from '../types';
import { Failure, post, useRequest } from './request';

export function CleanTombstones({ onChange }: { onChange: () => void }) {
  const [step, setStep] = useState<'idle' | 'asking' | 'done'>('idle');
  const request = useRequest();
  const clean = () =>
    request.run(async () => {
      setStep('idle');
      await post('clean_tombstones', {}, Infinity);
      setStep('done');
      onChange();
    });
  return (
    <>
      <p>Deleted samples use disk space until their blocks are compacted. Cleaning frees that space now.</p>
      <div class="row">
        <button type="button" class="btn" disabled={request.busy} onClick={() => setStep('asking')}>
          {request.busy ? 'Cleaning…' : 'Clean tombstones'}
        </button>
      </div>
      {step === 'done' && <Notice tone="ok">The tombstones were cleaned on all live nodes.</Notice>}
      <Failure title="Cleaning failed" error={request.error} />
      {step === 'asking' && <Confirmation onConfirm={clean} onClose={() => setStep('idle')} />}
    </>
  );
}

/** Fetches the retention status itself, because the page's copy may predate a change. */
function Confirmation({ onConfirm, onClose }: { onConfirm: () => void; onClose: () => void }) {
  const status = useData<RetentionStatus>('/status/retention', {}, 2000);
  const [accepted, setAccepted] = useState(false);
  const hidden = status.data?.hidden;
  const samples = hidden?.rules.reduce((sum, r) => sum + r.samples, 0) ?? 0;
  const risky = !!hidden || !!status.error;
  return (
    <Dialog title="Clean tombstones?" onClose={onClose}>
      <p>Every node rewrites the blocks that contain deleted samples. This can take several minutes and adds disk load.</p>
      {status.loading && <Loading />}
      {hidden && (
        <Notice tone="bad" title="This ends the undo window">
          A recent change of the retention hides {hidden.incomplete ? 'an unknown number of samples' : `about ${f.plural(samples, 'sample')}`}, and can
          be undone until <Time at={hidden.until} />. Cleaning permanently destroys the hidden samples on the nodes.
        </Notice>
      )}
      {!!status.error && (
        <Notice tone="bad" title="This may end an undo window">
          Cannot check whether a change of the retention hides samples: {message(status.error)}
        </Notice>
      )}
      {risky && (
        <label class="check">
          <input type="checkbox" checked={accepted} onChange={(e) => setAccepted(e.currentTarget.checked)} />
          Destroy the hidden samples
        </label>
      )}
      <div class="row end">
        <button type="button" class="btn" onClick={onClose}>
          Cancel
        </button>
        <button type="button" class="btn danger" disabled={status.loading || (risky && !accepted)} onClick={onConfirm}>
          Clean
        </button>
      </div>
    </Dialog>
  );
}
