// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { call, hasQuorum, needsSignIn } from './api';
import { clusterStatus } from './cluster/status';
import { refreshAll } from './hooks';

/** What the user can do with admin actions. */
export interface Admin {
  shown: boolean; // The user has the role.
  permitted: boolean; // The admin API is also enabled.
  enabled: boolean; // The page is also current, so the user knows what an action would act on.
  hasLeader: boolean; // The cluster can commit a change.
}

export function useAdmin(): Admin {
  const { data, error } = clusterStatus.use();
  const shown = !!data?.access?.admin_role;
  const permitted = shown && !!data?.access?.admin_api;
  const hasLeader = !!data?.leader && hasQuorum(data);
  return { shown, permitted, enabled: permitted && !error, hasLeader };
}

/** The challenge of this endpoint makes the browser ask for a password. */
async function signIn() {
  try {
    await call('/sign_in');
  } catch (e) {
    // Status 403 means that the password is right, for a user without the role admin.
    if (needsSignIn(e)) return;
  }
  refreshAll();
}

export function SignIn() {
  return (
    <button type="button" class="link" onClick={signIn}>
      Sign in
    </button>
  );
}

/** Says why admin actions are not permitted. subject begins the sentence, as in "Canceling requires". */
export function AdminRequirement({ subject }: { subject?: string }) {
  const access = clusterStatus.use().data?.access;
  if (!access || (access.admin_role && access.admin_api)) return null;
  return (
    <span class="dim">
      {subject ? `${subject} requires` : 'Requires'} {access.admin_role ? '--web.enable-admin-api' : 'the role admin'}.{' '}
      {access.can_sign_in && <SignIn />}
    </span>
  );
}
