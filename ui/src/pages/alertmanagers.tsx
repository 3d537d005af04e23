// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useData } from '../hooks';
import { Badge, Notice, RequestStatus, ServedBy, Time } from '../components';
import * as f from '../format';
import { href } from '../router';
import { ReloadNotice } from './reload';

interface Alertmanager {
  url: string;
  lastSend?: string;
  lastError?: string;
}
interface Alertmanagers {
  activeAlertmanagers: Alertmanager[];
  droppedAlertmanagers: { url: string }[];
  discoveryErrors?: string[];
}

const useAlertmanagers = () => useData<Alertmanagers>('/alertmanagers', {}, 15_000);

/** Warns if alerts do not reach all Alertmanagers. With linked, it leads to the page that lists them. */
function Delivery({ of, linked }: { of: Alertmanagers; linked?: boolean }) {
  const { activeAlertmanagers: active, discoveryErrors = [] } = of;
  const failing = active.filter((a) => a.lastError).length;
  const delivers = failing < active.length;
  if (delivers && !failing && !discoveryErrors.length) return null;
  // A cluster may be meant to only record its alerts.
  const unconfigured = !active.length && !discoveryErrors.length;
  const partial = failing ? `${f.plural(failing, 'Alertmanager is', 'Alertmanagers are')} failing` : 'Alertmanagers may be missing';
  return (
    <Notice tone={delivers || unconfigured ? 'warn' : 'bad'} title={delivers ? partial : 'Alerts are not being delivered'}>
      {unconfigured && 'No Alertmanager is configured. Set alerting.alertmanagers in the configuration.'}
      {discoveryErrors.map((error) => (
        <p key={error}>{error}</p>
      ))}
      {linked && failing > 0 && <a href={href('alertmanager-discovery')}>Show the cause</a>}
    </Notice>
  );
}

export function DeliveryNotice() {
  const { data } = useAlertmanagers();
  return data ? <Delivery of={data} linked /> : null;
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
      {response.data && <Delivery of={response.data} />}
      <ReloadNotice />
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
