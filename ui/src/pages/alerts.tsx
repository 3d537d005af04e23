// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useMemo } from 'preact/hooks';
import { Empty, IncrementalList, Notice, RequestStatus, SegmentedControl, ServedBy } from '../components';
import { Search, useSearch } from '../filter';
import * as f from '../format';
import { useData } from '../hooks';
import { LinkProblems } from '../input';
import { LinkReader } from '../link';
import { href, setQuery, useRoute } from '../router';
import type { Rule, RuleGroup } from '../types';
import { AlertCard } from './alert-card';
import { countByState, entriesOf, filterByState, filterByText, sortEntries, type StateFilter } from './alert-list';
import { DeliveryNotice } from './alertmanagers';
import { ReloadNotice } from './reload';
import { HeldNotice, isFailing, tones } from './rule';

/** The buttons of the state filter. A rare state has a button only while it occurs. */
const filters: { value: StateFilter; text: string; rare?: boolean }[] = [
  { value: 'active', text: 'Active' },
  { value: 'firing', text: 'Firing' },
  { value: 'pending', text: 'Pending' },
  { value: 'failing', text: 'Failing', rare: true },
  { value: 'unknown', text: 'Unknown', rare: true },
  { value: 'inactive', text: 'Inactive' },
  { value: 'all', text: 'All' },
];

export default function AlertsPage() {
  const response = useData<{ groups: RuleGroup[] }>('/rules', { type: 'alert' }, 10_000);
  const search = useSearch();
  const link = new LinkReader(useRoute().query);
  const all = useMemo(() => entriesOf(response.data?.groups ?? []), [response.data]);
  const found = useMemo(() => filterByText(all, search), [all, search]);
  const requested = link.choice('state', filters.map(({ value }) => value));
  const state = requested ?? (countByState(found, 'active') ? 'active' : 'all');
  const shown = useMemo(() => sortEntries(filterByState(found, state)), [found, state]);
  const rules = all.map((e) => e.rule);
  const options = filters
    .map((o) => ({
      ...o,
      count: response.data && o.value !== 'all' ? countByState(found, o.value) : undefined,
      tone: o.value === 'all' || o.value === 'active' ? undefined : tones[o.value],
    }))
    .filter((o) => !o.rare || o.count || o.value === state);
  return (
    <>
      <div class="head">
        <h1>Alerts</h1>
        <SegmentedControl<StateFilter> label="State" value={state} onChange={(v) => setQuery({ state: v })} options={options} />
        <Search hint={'Filter by text or matchers, such as severity=~"page|critical"'} />
        <ServedBy of={response} />
      </div>
      <LinkProblems of={link.problems} />
      <RequestStatus of={response} subject="alerts" />
      {all.length > 0 && <DeliveryNotice />}
      <ReloadNotice />
      <FailingNotice rules={rules} />
      <HeldNotice rules={rules} />
      {response.data && !all.length && <Empty title="No alerting rules found">Add rule files to rule_files in the configuration.</Empty>}
      {all.length > 0 && !shown.length && <Empty title="No matching alerts" />}
      <IncrementalList items={shown} step={40}>
        {(entry) => <AlertCard key={entry.id} entry={entry} />}
      </IncrementalList>
    </>
  );
}

/** Ignores the filters, because a failing rule may be the reason why an alert is missing. */
function FailingNotice({ rules }: { rules: Rule[] }) {
  const n = rules.filter(isFailing).length;
  if (!n) return null;
  return (
    <Notice tone="bad" title={`${f.plural(n, 'alerting rule is', 'alerting rules are')} failing`}>
      A rule sends no alerts while its evaluation fails. <a href={href('alerts', { state: 'failing' })}>Show failing rules</a>
    </Notice>
  );
}
