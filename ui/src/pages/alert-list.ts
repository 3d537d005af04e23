// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Selects and orders the entries of the Alerts page.
import type { Tone } from '../components';
import { matcher } from '../filter';
import * as f from '../format';
import type { Alert, Labels, Rule, RuleGroup } from '../types';
import { isFailing, ruleState, type RuleState } from './rule';

/** An alerting rule, and those of its alerts that pass the filters. */
export interface Entry {
  id: string;
  rule: Rule;
  group: RuleGroup;
  alerts: Alert[];
}

export type StateFilter = 'all' | 'active' | RuleState;

const statesWorstFirst: RuleState[] = ['firing', 'failing', 'pending', 'unknown', 'inactive'];

// The label "severity" is a convention, so these are only its usual values.
const severitiesWorstFirst = [
  ['critical', 'crit', 'page', 'emergency', 'fatal', 'disaster'],
  ['error', 'high', 'major'],
  ['warning', 'warn', 'medium', 'ticket'],
  ['other'],
  ['low', 'minor'],
  ['info', 'informational', 'notice'],
  ['none'],
];

function severityRank(severity = 'other'): number {
  const rank = severitiesWorstFirst.findIndex((names) => names.includes(severity.toLowerCase()));
  return rank < 0 ? severityRank('other') : rank;
}

export function severityTone(severity: string): Tone {
  const rank = severityRank(severity);
  if (rank <= severityRank('error')) return 'bad';
  return rank === severityRank('warning') ? 'warn' : 'dim';
}

const natural = new Intl.Collator('en', { numeric: true });

/**
 * Sorts by state, then by severity, then by name. The name must be unique, because the API returns
 * alerts in a different order each time.
 */
function worstFirst<T>(items: T[], describe: (item: T) => { state: RuleState; labels?: Labels; name: string }): T[] {
  const ranked = items.map((item) => {
    const { state, labels, name } = describe(item);
    return { item, name, state: statesWorstFirst.indexOf(state), severity: severityRank(labels?.severity) };
  });
  // The collator considers "07" and "7" equal.
  ranked.sort((a, b) => a.state - b.state || a.severity - b.severity || natural.compare(a.name, b.name) || (a.name < b.name ? -1 : 1));
  return ranked.map((r) => r.item);
}

/** Returns an entry for each rule, with its alerts worst first. */
export function entriesOf(groups: RuleGroup[]): Entry[] {
  return groups.flatMap((group) =>
    group.rules.map((rule, i) => ({
      id: JSON.stringify([rule.name, group.name, group.file, i]),
      rule,
      group,
      alerts: worstFirst(rule.alerts ?? [], (a) => ({ ...a, name: f.selector(a.labels) })),
    })),
  );
}

/** Orders entries by their worst alert. A rule without alerts has its own state and severity. */
export function sortEntries(entries: Entry[]): Entry[] {
  return worstFirst(entries, ({ id, rule, alerts: [worst] }) => ({ state: worst?.state ?? ruleState(rule), labels: worst?.labels ?? rule.labels, name: id }));
}

/** Keeps the alerts that pass keepAlert, and the rules without alerts that pass keepRule. */
function narrow(entries: Entry[], keepAlert: (alert: Alert, entry: Entry) => boolean, keepRule: (entry: Entry) => boolean): Entry[] {
  return entries.flatMap((entry) => {
    const alerts = entry.alerts.filter((a) => keepAlert(a, entry));
    const kept = entry.alerts.length ? alerts.length > 0 : keepRule(entry);
    return kept ? [{ ...entry, alerts }] : [];
  });
}

export function filterByText(entries: Entry[], search: string): Entry[] {
  const matches = matcher(search, { strict: true });
  const text = ({ rule, group }: Entry, annotations: Labels = {}) => [rule.name, group.name, rule.query, ...Object.values(annotations)].join(' ');
  return narrow(
    entries,
    (alert, entry) => matches(text(entry, alert.annotations), alert.labels),
    (entry) => matches(text(entry, entry.rule.annotations), { ...entry.rule.labels, alertname: entry.rule.name }),
  );
}

export function filterByState(entries: Entry[], filter: StateFilter): Entry[] {
  if (filter === 'all') return entries;
  // A failing rule keeps the alerts of its last successful evaluation.
  if (filter === 'failing') return entries.filter((e) => isFailing(e.rule));
  const wanted: RuleState[] = filter === 'active' ? ['firing', 'pending'] : [filter];
  return narrow(
    entries,
    (alert) => wanted.includes(alert.state),
    (entry) => wanted.includes(ruleState(entry.rule)),
  );
}

/** Returns the number of alerts in an active state, or the number of rules in another state. */
export function countByState(entries: Entry[], filter: Exclude<StateFilter, 'all'>): number {
  const found = filterByState(entries, filter);
  return filter === 'failing' ? found.length : found.reduce((n, e) => n + (e.alerts.length || 1), 0);
}
