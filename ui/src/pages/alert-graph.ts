// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import * as f from '../format';
import type { Alert, Rule } from '../types';

/** A longer expression would make a URL that proxies reject. */
const maxSelectionLength = 2000;

/**
 * Returns the expression of a rule, limited to the series of the given alerts. Returns undefined if
 * these are too many. Matchers cannot simply be added to the selectors, because the expression may
 * change or aggregate the labels.
 */
export function queryOfAlerts(rule: Rule, alerts: Alert[]): string | undefined {
  const all = rule.alerts ?? [];
  if (alerts.length === all.length) return rule.query;
  // The rule sets the other labels, so its series lack them or have other values.
  const isOfSeries = (name: string) => name !== 'alertname' && !Object.hasOwn(rule.labels ?? {}, name);
  const names = [...new Set(all.flatMap((a) => Object.keys(a.labels)))].filter(isOfSeries);
  // absent returns one series with the labels of its selector.
  const seriesOf = (alert: Alert) => `absent(nonexistent{${names.map((name) => f.label(name, alert.labels[name] ?? '')).join(', ')}})`;
  const selection = [...new Set(alerts.map(seriesOf))].join(' or ');
  if (!names.length || selection.length > maxSelectionLength) return undefined;
  return `(${rule.query}) and on (${names.map(f.labelName).join(', ')}) (${selection})`;
}
