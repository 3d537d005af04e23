// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { RequestStatus } from '../components';
import { useData } from '../hooks';
import { CleanTombstones } from './clean-tombstones';
import { DeleteSeries } from './delete-series';

/** The forms that remove data. onChange is called after either has succeeded. */
export function AdminForms({ onChange }: { onChange: () => void }) {
  const features = useData<Record<string, Record<string, boolean>>>('/features');
  if (!features.data) return <RequestStatus of={features} subject="the enabled features" />;
  const enabled = features.data.api?.admin;
  const card = (title: string, form: preact.ComponentChildren) => (
    <section class="card" aria-label={title}>
      <header>
        <h2>{title}</h2>
        {!enabled && <span class="dim">Requires --web.enable-admin-api.</span>}
      </header>
      <fieldset class="body column" disabled={!enabled}>
        {form}
      </fieldset>
    </section>
  );
  return (
    <div class="grid">
      {card('Delete series', <DeleteSeries onChange={onChange} />)}
      {card('Clean tombstones', <CleanTombstones onChange={onChange} />)}
    </div>
  );
}
