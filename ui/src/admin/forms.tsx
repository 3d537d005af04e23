// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { AdminRequirement, useAdmin } from '../role';
import { CleanTombstones } from './clean-tombstones';
import { DeleteSeries } from './delete-series';

/** The forms that remove data. */
export function AdminForms() {
  const { shown, enabled } = useAdmin();
  const card = (title: string, form: preact.ComponentChildren) => (
    <section class="card" aria-label={title}>
      <header>
        <h2>{title}</h2>
        <AdminRequirement />
      </header>
      {shown && (
        <fieldset class="body column" disabled={!enabled}>
          {form}
        </fieldset>
      )}
    </section>
  );
  return (
    <div class="grid">
      {card('Delete series', <DeleteSeries />)}
      {card('Clean tombstones', <CleanTombstones />)}
    </div>
  );
}
