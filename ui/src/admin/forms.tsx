// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { AdminRequirement, useAdmin } from '../role';
import { CleanTombstones } from './clean-tombstones';
import { DeleteSeries } from './delete-series';

/** The forms that remove data. onChange is called after either may have changed it. */
export function AdminForms({ onChange }: { onChange: () => void }) {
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
      {card('Delete series', <DeleteSeries onChange={onChange} />)}
      {card('Clean tombstones', <CleanTombstones onChange={onChange} />)}
    </div>
  );
}
