// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useMemo } from 'preact/hooks';
import * as f from '../format';
import { useData } from '../hooks';
import { Badge, SegmentedControl, Empty, IncrementalList, ServedBy, Notice, RequestStatus, Time } from '../components';
import { filterByLabel, matcher, Search, useSearch } from '../filter';
import { LinkProblems } from '../input';
import { LinkReader } from '../link';
import { setQuery, useRoute } from '../router';
import type { Rule, RuleGroup, StoredGroup } from '../types';
import { ReloadNotice } from './reload';
import { hasRun, HeldBadge, HeldNotice, isFailing, notRunYet, RuleBody, StateBadge } from './rule';

type Filter = 'all' | 'err' | 'held' | 'alerting' | 'recording';

const groupKey = (file: string, name: string) => JSON.stringify([file, name]);

/** Returns the labels that a rule gives to its alerts or series. */
const labelsOf = (r: Rule) => ({ ...r.labels, [r.type === 'alerting' ? 'alertname' : '__name__']: r.name });

export default function RulesPage() {
  const response = useData<{ groups: RuleGroup[] }>('/rules', {}, 15_000);
  const sources = useData<{ stored: StoredGroup[] }>('/rule_sources', {}, 15_000).data;
  const loaded = useMemo(() => new Set(sources?.stored.filter((g) => !g.error).map((g) => groupKey(g.namespace, g.name))), [sources]);
  const failed = sources?.stored.filter((g) => g.error) ?? [];
  const search = useSearch();
  const link = new LinkReader(useRoute().query);
  const show: Filter = link.choice('show', ['all', 'err', 'held', 'alerting', 'recording']) ?? 'all';
  const all = response.data?.groups;
  const rules = useMemo(() => all?.flatMap((g) => g.rules) ?? [], [all]);
  const groups = useMemo(() => {
    const has = matcher(search);
    const wanted = (r: Rule) => show === 'all' || (show === 'err' ? isFailing(r) : show === 'held' ? !!r.held : r.type === show);
    return (all ?? [])
      .map((g) => ({ ...g, rules: g.rules.filter((r) => wanted(r) && has(`${g.name} ${g.file} ${r.name} ${r.query} ${Object.values(r.annotations ?? {}).join(' ')}`, labelsOf(r))) }))
      .filter((g) => g.rules.length);
  }, [all, search, show]);
  const n = (test: (r: Rule) => boolean) => all && rules.filter(test).length;
  const held = n((r) => !!r.held);
  return (
    <>
      <div class="head">
        <h1>Rule health</h1>
        <SegmentedControl<Filter>
          label="Rule type"
          value={show}
          onChange={(v) => setQuery({ show: v === 'all' ? '' : v })}
          options={[
            { value: 'all', text: 'All', count: all && rules.length },
            { value: 'alerting', text: 'Alerting', count: n((r) => r.type === 'alerting') },
            { value: 'recording', text: 'Recording', count: n((r) => r.type === 'recording') },
            { value: 'err', text: 'Failing', count: n(isFailing), tone: n(isFailing) ? 'bad' : undefined },
            ...(held || show === 'held' ? [{ value: 'held' as const, text: 'Paused', count: held, tone: 'warn' as const }] : []),
          ]}
        />
        <Search hint="Filter by name, expression or label" />
        <ServedBy of={response} />
      </div>
      <LinkProblems of={link.problems} />
      <RequestStatus of={response} subject="rules" />
      <ReloadNotice />
      <HeldNotice rules={rules} />
      <IncrementalList items={failed} step={15}>
        {(g) => (
          <Notice key={groupKey(g.namespace, g.name)} tone="bad" title={`Stored group "${g.name}" in namespace "${g.namespace}" is not evaluated`}>
            {g.error}
          </Notice>
        )}
      </IncrementalList>
      {all && !all.length && <Empty title="No rules found">Add rule files to rule_files in the configuration, or store groups with the rules API.</Empty>}
      {rules.length > 0 && !groups.length && <Empty title="No matching rules" />}
      <IncrementalList items={groups} step={15}>
        {(g) => <Group key={groupKey(g.file, g.name)} group={g} stored={sources && loaded.has(groupKey(g.file, g.name))} />}
      </IncrementalList>
    </>
  );
}

/** stored is undefined while the group's source is unknown. */
function Group({ group: g, stored }: { group: RuleGroup; stored?: boolean }) {
  const overrun = g.evaluationTime > g.interval;
  return (
    <section class="card rules">
      <header>
        <h2>{g.name}</h2>
        {stored === true && <Badge title="Stored in the cluster by the rules API, in this namespace">API namespace</Badge>}
        {stored === false && <Badge title="Loaded from this file on the leader">rule file</Badge>}
        <span class="dim file">{g.file}</span>
        <span class="dim end">
          every {f.duration(g.interval * 1000)} ·{' '}
          {hasRun(g) ? (
            <>
              last run <Time at={g.lastEvaluation} ago /> · took <span class={overrun ? 'bad-text' : ''}>{f.took(g.evaluationTime)}</span>
            </>
          ) : (
            notRunYet
          )}
        </span>
      </header>
      {overrun && (
        <p class="bad-text error">
          Evaluation takes longer than the group interval, so iterations are missed. Split the group or simplify its
          expressions.
        </p>
      )}
      <IncrementalList items={g.rules} step={100}>
        {(r, i) => (
          <details key={`${r.name} ${i}`} class="rule">
            <summary>
              <span class="kind">
                {r.type === 'recording' ? <Badge>record</Badge> : <StateBadge rule={r} />}
              </span>
              <span class="name">
                {r.name} <HeldBadge rule={r} />
              </span>
              <code class="dim">{r.query}</code>
              <span class="dim right" title="Duration of last rule evaluation">{hasRun(r) ? f.took(r.evaluationTime) : '–'}</span>
              {r.lastError && <span class="bad-text error">{r.lastError}</span>}
            </summary>
            <RuleBody rule={r} group={g} onPick={filterByLabel} />
          </details>
        )}
      </IncrementalList>
    </section>
  );
}
