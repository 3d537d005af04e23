// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { call } from './api';
import { clusterStatus, refreshClusterStatus } from './cluster/status';

/** What the user can do with admin actions. */
export interface Admin {
  shown: boolean; // The user has the role.
  permitted: boolean; // The admin API is also enabled.
  enabled: boolean; // The page is also current, so the user knows what an action would act on.
}

export function useAdmin(): Admin {
  const { data, error } = clusterStatus.use();
  const shown = !!data?.access?.admin_role;
  const permitted = shown && !!data?.access?.admin_api;
  return { shown, permitted, enabled: permitted && !error };
}

/** The challenge of this endpoint makes the browser ask for a password. If that fails, nothing changes. */
const signIn = () => call('/sign_in').then(() => refreshClusterStatus(), () => {});

/** Says why admin actions are not permitted. subject begins the sentence, as in "Canceling requires". */
export function AdminRequirement({ subject }: { subject?: string }) {
  const access = clusterStatus.use().data?.access;
  if (!access || (access.admin_role && access.admin_api)) return null;
  return (
    <span class="dim">
      {subject ? `${subject} requires` : 'Requires'} {access.admin_role ? '--web.enable-admin-api' : 'the role admin'}.{' '}
      {access.can_sign_in && (
        <button type="button" class="link" onClick={signIn}>
          Sign in
        </button>
      )}
    </span>
  );
}
