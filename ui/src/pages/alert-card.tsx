// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useMemo } from 'preact/hooks';
import { Badge, commonLabels, IncrementalList, LabelSet, Time } from '../components';
import { filterByLabel } from '../filter';
import * as f from '../format';
import { queryFor } from '../query/panels';
import { href } from '../router';
import { Clipped, Expandable } from '../truncated';
import type { Alert, Labels } from '../types';
import { exactValue, parseValue } from '../value';
import { queryOfAlerts } from './alert-graph';
import { severityTone, type Entry } from './alert-list';
import { HeldBadge, isFailing, RuleBody, ruleState, StateBadge, tones } from './rule';

/** Keeps a rule with many alerts from pushing the next rule off the screen. */
const alertsPerCard = 5;

/** Shows an alerting rule and its alerts. A click on the title shows the rule's definition. */
export function AlertCard({ entry: { rule, group, alerts } }: { entry: Entry }) {
  const worst = alerts.at(0);
  const severity = worst?.labels.severity;
  const narrowed = useMemo(() => queryOfAlerts(rule, alerts), [rule, alerts]);
  return (
    <article class={`card alert ${tones[worst?.state ?? ruleState(rule)]}`} aria-label={rule.name}>
      <details>
        <summary>
          {!worst && <StateBadge rule={rule} />}
          {(['firing', 'pending'] as const).map((state) => {
            const n = alerts.filter((a) => a.state === state).length;
            return n > 0 && <Badge key={state} tone={tones[state]}>{`${f.count(n)} ${state}`}</Badge>;
          })}
          <h2>{rule.name}</h2>
          {severity && <Badge tone={severityTone(severity)} title="Severity">{severity}</Badge>}
          {worst && isFailing(rule) && <Badge tone="bad">failing</Badge>}
          <HeldBadge rule={rule} />
          <span class="dim group">{group.name}</span>
        </summary>
        <RuleBody rule={rule} group={group} />
      </details>
      <a class="to-graph" href={href('query', queryFor(narrowed ?? rule.query, { tab: 'graph' }))}>
        {narrowed ? 'Graph' : 'Graph all'}
      </a>
      {rule.lastError && <p class="bad-text error">{rule.lastError}</p>}
      {worst && <Instances alerts={alerts} />}
    </article>
  );
}

/** The labels and annotations that all alerts of a card have in common. They are shown once. */
type Shared = Pick<Alert, 'labels' | 'annotations'>;

function Instances({ alerts }: { alerts: Alert[] }) {
  const shared = useMemo<Shared>(() => {
    const labels = commonLabels(alerts.map((a) => a.labels));
    delete labels.alertname; // It is the title of the card.
    return { labels, annotations: commonLabels(alerts.map((a) => a.annotations)) };
  }, [alerts]);
  return (
    <div class="instances">
      {Object.keys({ ...shared.annotations, ...shared.labels }).length > 0 && (
        <p class="shared">
          <Annotations of={shared.annotations} />
          <LabelSet labels={shared.labels} onPick={filterByLabel} />
        </p>
      )}
      <Expandable items={alerts} limit={alertsPerCard} noun="alerts">
        {(shown) => (
          <IncrementalList items={shown} step={100}>
            {(a) => <Instance key={f.selector(a.labels)} alert={a} shared={shared} showState={a.state !== alerts[0].state} />}
          </IncrementalList>
        )}
      </Expandable>
    </div>
  );
}

function Instance({ alert: a, shared, showState }: { alert: Alert; shared: Shared; showState: boolean }) {
  const own = Object.fromEntries(Object.entries(a.annotations).filter(([name]) => !Object.hasOwn(shared.annotations, name)));
  return (
    <div class="instance">
      <div class="subject">
        <Annotations of={own} />
        <LabelSet labels={a.labels} without={['alertname', ...Object.keys(shared.labels)]} onPick={filterByLabel} />
      </div>
      <span class="mono value">
        <span class="dim">value</span> {exactValue(parseValue(a.value))}
      </span>
      <span class="since">
        {showState && <Badge tone={tones[a.state]}>{a.state}</Badge>} active for <Time at={a.activeAt} elapsed />
        {f.parseTimestamp(a.keepFiringSince) > 0 && <span class="dim"> (keep_firing_for)</span>}
      </span>
    </div>
  );
}

/** The annotations that hold sentences, in reading order. Their names are not shown. */
const prose = ['summary', 'description', 'message'];

/**
 * Reports whether an annotation is a URL, and not a sentence that starts with one. A template can
 * put spaces into a URL, so a name such as runbook_url also decides.
 */
const isLink = (name: string, text: string) => /^https?:\/\//.test(text) && (/url$/i.test(name) || !/\s/.test(text.trim()));

/** Shows the summary first, and the links last. */
function Annotations({ of }: { of: Labels }) {
  const names = Object.keys(of).filter((name) => of[name]);
  if (!names.length) return null;
  const others = names.filter((name) => !prose.includes(name));
  const links = others.filter((name) => isLink(name, of[name]));
  return (
    <span class="annotations">
      {prose.map((name) => of[name] && <span key={name} class={name}><Clipped text={of[name]} /></span>)}
      {others
        .filter((name) => !links.includes(name))
        .map((name) => (
          <span key={name}>
            <span class="dim">{name}</span> <Clipped text={of[name]} />
          </span>
        ))}
      {links.map((name) => (
        <a key={name} href={of[name]} rel="noreferrer">
          {name.replace(/_url$/, '')}
        </a>
      ))}
    </span>
  );
}
