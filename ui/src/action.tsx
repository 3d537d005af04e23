// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Runs the actions that a user starts. Each outcome is shown: by the form or dialog that has started
// the action, or at the top of the page once that is gone.
import { useLayoutEffect, useMemo, useState } from 'preact/hooks';
import { serverNow } from './clock';
import { Dialog, Notice } from './components';
import * as f from './format';
import { refreshAll, useNow } from './hooks';
import { OutcomeNotice, type Outcome } from './outcome';
import { useAdmin } from './role';
import { store, type Store } from './store';

interface Progress {
  name?: string; // What the action does, such as "Creating a snapshot".
  since?: number; // Set while the action runs.
  outcome?: Outcome;
}

/** The actions that were still running when their dialog was closed or their page was left. */
const detached = store<{ id: number; progress: Store<Progress> }[]>([]);
let lastID = 0;

/**
 * Tracks one action at a time. work must not throw, and returns nothing if there is nothing to
 * report. After an outcome, all data on the page is fetched again, because any of it may have changed.
 */
export function useAction() {
  const progress = useMemo(() => store<Progress>({}), []);
  const detach = () => {
    if (progress.get().since) detached.set([...detached.get(), { id: ++lastID, progress }]);
  };
  useLayoutEffect(() => detach, []);
  const run = async (name: string, work: () => Promise<Outcome | undefined>) => {
    if (progress.get().since) return;
    progress.set({ name, since: serverNow() });
    const outcome = await work();
    progress.set({ name, outcome });
    if (outcome) refreshAll();
  };
  const current = progress.use();
  return { ...current, busy: !!current.since, run };
}

/** Shows for how long an action has been running, and then its outcome. */
export function ActionStatus({ of }: { of: Progress }) {
  if (!of.since) return <OutcomeNotice of={of.outcome} />;
  return (
    <p class="dim" role="status">
      <Running name={of.name} since={of.since} />
    </p>
  );
}

function Running({ name, since }: { name?: string; since: number }) {
  return `${name}… ${f.age(useNow() - since)}`;
}

/** Shows the detached actions on every page, until the user dismisses their outcomes. */
export function DetachedActions() {
  return (
    <div class="detached-actions">
      {detached.use().map(({ id, progress }) => (
        <DetachedAction key={id} progress={progress} onDismiss={() => detached.set(detached.get().filter((a) => a.id !== id))} />
      ))}
    </div>
  );
}

function DetachedAction({ progress, onDismiss }: { progress: Store<Progress>; onDismiss: () => void }) {
  const { name, since, outcome } = progress.use();
  if (since) {
    return (
      <Notice tone="info">
        <Running name={name} since={since} />
      </Notice>
    );
  }
  if (!outcome) return null;
  // Away from its dialog, a title such as "Operation failed" would not say which operation.
  const title = outcome.title && `${name}: ${outcome.title}`;
  return (
    <OutcomeNotice of={{ ...outcome, title }}>
      <button type="button" class="small dismiss" onClick={onDismiss}>
        Dismiss
      </button>
    </OutcomeNotice>
  );
}

/** Says why the button of a dialog or form is disabled. */
export function NeedsQuorum() {
  return <Notice tone="bad">This needs a quorum and a leader, which the cluster lacks now.</Notice>;
}

/** An admin action that the user must confirm. */
export interface Action {
  title: string;
  description: string;
  warning?: string;
  name: string; // See Progress.
  button: string;
  dismiss?: string; // The text of the other button, if "Cancel" would be ambiguous.
  danger?: boolean;
  needsQuorum?: boolean;
  run: () => Promise<Outcome>;
}

/** Returns a function that asks for confirmation and runs an action, and the dialog to render. */
export function useConfirmation() {
  const [action, setAction] = useState<Action>();
  const dialog = action && <ConfirmDialog action={action} onClose={() => setAction(undefined)} />;
  return { confirm: setAction, dialog };
}

function ConfirmDialog({ action, onClose }: { action: Action; onClose: () => void }) {
  const progress = useAction();
  const { busy, outcome } = progress;
  const admin = useAdmin();
  const offered = !outcome || outcome.retryable;
  const blocked = action.needsQuorum && !admin.hasLeader;
  return (
    <Dialog title={action.title} onClose={onClose}>
      <p>{action.description}</p>
      {action.warning && !outcome && <Notice tone="warn">{action.warning}</Notice>}
      {blocked && offered && !busy && <NeedsQuorum />}
      <ActionStatus of={progress} />
      <div class="row end">
        <button type="button" class="btn" onClick={onClose}>
          {outcome || busy ? 'Close' : (action.dismiss ?? 'Cancel')}
        </button>
        {offered && (
          <button type="button" class={`btn ${action.danger ? 'danger' : 'main'}`} disabled={busy || blocked || !admin.enabled} onClick={() => progress.run(action.name, action.run)}>
            {outcome ? 'Retry' : action.button}
          </button>
        )}
      </div>
    </Dialog>
  );
}
