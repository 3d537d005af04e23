// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useData } from '../hooks';
import { Badge, Empty, Notice, RequestStatus, ServedBy, Time } from '../components';
import * as f from '../format';
import { href } from '../router';

interface Alertmanager {
  url: string;
  lastSend?: string;
  lastError?: string;
}
interface Alertmanagers {
  activeAlertmanagers: Alertmanager[];
  droppedAlertmanagers: { url: string }[];
}

const useAlertmanagers = () => useData<Alertmanagers>('/alertmanagers', {}, 15_000);

/** Warns of Alertmanagers that have not accepted the latest alerts. */
export function DeliveryNotice() {
  const active = useAlertmanagers().data?.activeAlertmanagers ?? [];
  const failing = active.filter((a) => a.lastError).length;
  if (!failing) return null;
  const all = failing === active.length;
  return (
    <Notice tone={all ? 'bad' : 'warn'} title={all ? 'Alerts are not being delivered' : `${f.plural(failing, 'Alertmanager is', 'Alertmanagers are')} failing`}>
      <a href={href('alertmanager-discovery')}>Show the cause</a>
    </Notice>
  );
}

export default function AlertmanagersPage() {
  const response = useAlertmanagers();
  const active = response.data?.activeAlertmanagers ?? [];
  const dropped = response.data?.droppedAlertmanagers ?? [];
  return (
    <>
      <div class="head">
        <h1>Alertmanager discovery</h1>
        <ServedBy of={response} />
      </div>
      <RequestStatus of={response} subject="Alertmanagers" />
      {response.data && !active.length && (
        <Empty title="No active Alertmanagers found">
          Alerts are not being sent. Set alerting.alertmanagers in the configuration.
        </Empty>
      )}
      {active.length + dropped.length > 0 && (
        <ul class="card lines">
          {active.map((a) => (
            <Active key={a.url} alertmanager={a} />
          ))}
          {dropped.map((a) => (
            <li key={a.url}>
              <Badge>dropped by relabeling</Badge> <span class="mono">{a.url}</span>
            </li>
          ))}
        </ul>
      )}
    </>
  );
}

/** A discovered Alertmanager is green only once it has accepted alerts. */
function Active({ alertmanager: { url, lastSend, lastError } }: { alertmanager: Alertmanager }) {
  if (!lastSend) {
    return (
      <li>
        <Badge>unknown</Badge> <span class="mono">{url}</span> <span class="dim">The current leader has not reported sending any alerts.</span>
      </li>
    );
  }
  return (
    <li>
      <Badge tone={lastError ? 'bad' : 'ok'}>{lastError ? 'failing' : 'up'}</Badge> <span class="mono">{url}</span>{' '}
      <span class="dim">
        Last {lastError ? 'attempt' : 'delivery'} <Time at={lastSend} ago />
      </span>
      {lastError && <p class="bad-text error">{lastError}</p>}
    </li>
  );
}
