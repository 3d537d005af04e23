// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useMemo } from 'preact/hooks';
import * as f from '../format';
import { useData } from '../hooks';
import { Badge, SegmentedControl, ServedBy, commonLabels, Empty, IncrementalList, LabelSet, Notice, RequestStatus, Time, type Tone } from '../components';
import { matcher, Search, useSearch } from '../filter';
import { queryFor } from '../query/panels';
import { href, setQuery, useRoute } from '../router';
import type { Alert, AlertState, Labels, Rule, RuleGroup } from '../types';

export const tones: Record<AlertState, Tone> = { firing: 'bad', pending: 'warn', inactive: 'ok', unknown: 'dim' };
const states = ['firing', 'pending', 'inactive', 'unknown'] as const;
type Filter = 'all' | 'active' | AlertState;

interface Item {
  rule: Rule;
  group: RuleGroup;
  alerts: Alert[]; // The rule's alerts that match the filters.
}

export default function AlertsPage() {
  const response = useData<{ groups: RuleGroup[] }>('/rules', { type: 'alert' }, 10_000);
  const search = useSearch();
  const requested = useRoute().query.get('state') ?? '';
  const rules = useMemo(() => response.data?.groups.flatMap((group) => group.rules.map((rule) => ({ rule, group }))) ?? [], [response.data]);
  const counts = useMemo(() => {
    const n: Record<string, number> = { firing: 0, pending: 0, inactive: 0, unknown: 0 };
    for (const { rule } of rules) {
      if (rule.alerts?.length) rule.alerts.forEach((a) => n[a.state]++);
      else n[rule.state ?? 'unknown']++;
    }
    return n;
  }, [rules]);
  // By default, show the active alerts, or all rules if no alert is active.
  const active = counts.firing + counts.pending;
  const state: Filter = requested === 'all' || requested === 'active' || states.includes(requested as 'firing') ? (requested as Filter) : search || !active ? 'all' : 'active';
  const items = useMemo(() => {
    const matches = matcher(search);
    const wanted = (s?: AlertState) => state === 'all' || s === state || (state === 'active' && (s === 'firing' || s === 'pending'));
    const out: Item[] = [];
    for (const { rule, group } of rules) {
      const alerts = (rule.alerts ?? []).filter((a) => wanted(a.state) && matches(`${rule.name} ${group.name} ${Object.values(a.annotations).join(' ')}`, a.labels));
      const own = !rule.alerts?.length && wanted(rule.state) && matches(`${rule.name} ${group.name} ${rule.query} ${Object.values(rule.annotations ?? {}).join(' ')}`, rule.labels);
      if (alerts.length || own) out.push({ rule, group, alerts: alerts.sort((a, b) => states.indexOf(a.state) - states.indexOf(b.state)) });
    }
    return out.sort((a, b) => states.indexOf(a.rule.state ?? 'unknown') - states.indexOf(b.rule.state ?? 'unknown'));
  }, [rules, search, state]);
  return (
    <>
      <div class="head">
        <h1>Alerts</h1>
        <SegmentedControl<Filter>
          label="State"
          value={state}
          onChange={(v) => setQuery({ state: v })}
          options={[
            ...(active ? [{ value: 'active' as const, text: 'Active', count: active }] : []),
            { value: 'firing', text: 'Firing', count: counts.firing, tone: 'bad' },
            { value: 'pending', text: 'Pending', count: counts.pending, tone: 'warn' },
            { value: 'inactive', text: 'Inactive', count: counts.inactive, tone: 'ok' },
            { value: 'all', text: 'All' },
          ]}
        />
        <Search hint="Filter by name or label, such as severity=page" />
        <ServedBy of={response} />
      </div>
      <RequestStatus of={response} subject="alerts" />
      <HeldNotice rules={rules.map((r) => r.rule)} />
      {response.data && !rules.length && <Empty title="No alerting rules found">Add rule files to rule_files in the configuration.</Empty>}
      {rules.length > 0 && !items.length && <Empty title="No matching alerts" />}
      <IncrementalList items={items} step={40}>
        {(item) => <RuleCard key={`${item.group.file} ${item.group.name} ${item.rule.name} ${item.rule.query}`} {...item} />}
      </IncrementalList>
    </>
  );
}

function RuleCard({ rule, group, alerts }: Item) {
  const state = rule.state ?? 'unknown';
  const { alertname: _, ...labels } = useMemo(() => commonLabels(alerts.map((a) => a.labels)), [alerts]);
  const annotations = useMemo(() => commonLabels(alerts.map((a) => a.annotations)), [alerts]);
  return (
    <article class={`card alert ${tones[state]}`}>
      <details>
        <summary>
          {!alerts.length && <Badge tone={tones[state]}>{state}</Badge>}
          {states.map((s) => {
            const n = alerts.filter((a) => a.state === s).length;
            return n > 0 && <Badge key={s} tone={tones[s]}>{`${f.count(n)} ${s}`}</Badge>;
          })}
          <h2>{rule.name}</h2>
          {rule.health === 'err' && <Badge tone="bad">evaluation failed</Badge>}
          <HeldBadge rule={rule} />
          <span class="dim group">{group.name}</span>
        </summary>
        <RuleBody rule={rule} group={group} />
      </details>
      {rule.lastError && <p class="bad-text error">{rule.lastError}</p>}
      {alerts.length > 0 && (
        <div class="instances">
          {Object.keys(labels).length > 0 && (
            <p class="shared">
              <LabelSet labels={labels} onPick={pick} /> <Annotations of={annotations} />
            </p>
          )}
          <IncrementalList items={alerts} step={100}>
            {(a) => <Instance key={f.selector(a.labels)} alert={a} shared={labels} sharedAnnotations={annotations} showState={a.state !== state} />}
          </IncrementalList>
        </div>
      )}
    </article>
  );
}

/** Explains the paused rules, if there are any. The Alerts and Rules pages both use it. */
export function HeldNotice({ rules }: { rules: Rule[] }) {
  const n = rules.filter((r) => r.held).length;
  if (!n) return null;
  return (
    <Notice tone="warn" title={`${f.count(n)} ${n === 1 ? 'rule is' : 'rules are'} paused`}>
      Series from remote write or OTLP lack samples because of an outage. Rules on them are not evaluated, and their alerts are not sent, until 30 seconds
      after the cluster accepts writes again.
    </Notice>
  );
}

export function HeldBadge({ rule }: { rule: Rule }) {
  if (!rule.held) return null;
  return (
    <Badge tone="warn" title="This rule reads series from remote write or OTLP that lack samples">
      paused
    </Badge>
  );
}

const pick = (name: string, value: string) => setQuery({ search: f.label(name, value) });

interface InstanceProps {
  alert: Alert;
  shared: Labels; // Labels that all alerts of the rule share.
  sharedAnnotations: Labels; // Annotations that all alerts of the rule share.
  showState: boolean; // Whether the alert's state differs from the rule's.
}

function Instance({ alert: a, shared, sharedAnnotations, showState }: InstanceProps) {
  const rest = Object.fromEntries(Object.entries(a.annotations).filter(([k]) => !(k in sharedAnnotations)));
  return (
    <div class="instance">
      <LabelSet labels={a.labels} without={['alertname', ...Object.keys(shared)]} onPick={pick} />
      <Annotations of={rest} />
      <span class="mono value">
        <span class="dim">value</span> {f.short(Number(a.value))}
      </span>
      <span class="since">
        {showState && <Badge tone={tones[a.state]}>{a.state}</Badge>} active for <Time at={a.activeAt} elapsed />
        {f.parseTimestamp(a.keepFiringSince) > 0 && <span class="dim"> (keep_firing_for)</span>}
      </span>
    </div>
  );
}

const isLink = (text: string) => /^https?:\/\//.test(text);

/**
 * Shows annotations, with links last. The names of the common annotations (summary, description and
 * message) are omitted.
 */
function Annotations({ of }: { of: Labels }) {
  const all = Object.entries(of).sort(([, a], [, b]) => Number(isLink(a)) - Number(isLink(b)));
  return (
    <span class="annotations">
      {all.map(([k, v]) =>
        isLink(v) ? (
          <a key={k} href={v} rel="noreferrer">
            {k.replace(/_url$/, '')}
          </a>
        ) : (
          <span key={k}>
            {!['summary', 'description', 'message'].includes(k) && <span class="dim">{k} </span>}
            {v}
          </span>
        ),
      )}
    </span>
  );
}

/** Shows the definition of a rule. The Alerts and Rules pages both use it. */
export function RuleBody({ rule, group }: { rule: Rule; group: RuleGroup }) {
  return (
    <div class="rule-body">
      <pre class="code wrap">{rule.query}</pre>
      <p class="row dim">
        <a href={href('query', queryFor(rule.query))}>Run query</a>
        {rule.type === 'alerting' && (
          <a href={href('query', queryFor(`ALERTS{alertname=${f.quote(rule.name)}}`, { tab: 'graph' }))}>Alert history</a>
        )}
        {!!rule.duration && <span>for {f.duration(rule.duration * 1000)}</span>}
        {!!rule.keepFiringFor && <span>keep firing for {f.duration(rule.keepFiringFor * 1000)}</span>}
        <span>every {f.duration(group.interval * 1000)}</span>
        <span>
          evaluated <Time at={rule.lastEvaluation} ago />, took {f.took(rule.evaluationTime)}
        </span>
        <span class="file">{group.file}</span>
      </p>
      {rule.labels && Object.keys(rule.labels).length > 0 && <LabelSet labels={rule.labels} />}
      {rule.annotations &&
        Object.entries(rule.annotations).map(([k, v]) => (
          <p key={k}>
            <span class="dim">{k}</span> {v}
          </p>
        ))}
    </div>
  );
}
