// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useMemo, useState } from 'preact/hooks';
import * as f from '../format';
import { useData } from '../hooks';
import { Badge, SegmentedControl, ServedBy, commonLabels, Dialog, Empty, IncrementalList, LabelSet, Notice, RequestStatus } from '../components';
import { filterByLabel, matcher, Search, useSearch } from '../filter';
import { LinkProblems } from '../input';
import { LinkReader } from '../link';
import { setQuery, useRoute } from '../router';
import { Clipped } from '../truncated';
import type { Labels, RelabelRule, RelabelStep, Targets } from '../types';
import { PoolOverview, PoolSelect, usePools, type PoolCounts } from './pools';

type Filter = 'all' | 'kept' | 'dropped';
interface DiscoveredTarget {
  discovered: Labels;
  labels?: Labels; // Undefined if relabeling drops the target.
  pool: string;
}

const describe = (p: PoolCounts) => `${f.count(p.active)} active, ${f.count(p.dropped)} dropped`;

export default function DiscoveryPage() {
  const search = useSearch();
  const link = new LinkReader(useRoute().query);
  const show = link.choice('show', ['all', 'kept', 'dropped']) ?? 'all';
  const state = ({ all: 'any', kept: 'active', dropped: 'dropped' } as const)[show];
  const pools = usePools('any', state === 'any' ? 'discovered' : state, { state }, 30_000);
  const data = pools.list?.data;
  const all = useMemo<DiscoveredTarget[]>(
    () => [
      ...(data?.activeTargets ?? []).map((t) => ({ discovered: t.discoveredLabels, labels: t.labels, pool: t.scrapePool })),
      ...(data?.droppedTargets ?? []).map((t) => ({ discovered: t.discoveredLabels, pool: t.scrapePool })),
    ],
    [data],
  );
  const groups = useMemo(() => {
    const has = matcher(search);
    const found = new Map<string, DiscoveredTarget[]>();
    for (const t of all) {
      if (search && !has(t.pool, t.discovered, t.labels)) continue;
      if (!found.has(t.pool)) found.set(t.pool, []);
      found.get(t.pool)!.push(t);
    }
    return [...found].sort(([a], [b]) => (a < b ? -1 : 1));
  }, [all, search]);
  const none = pools.total('discovered') === 0;
  return (
    <>
      <div class="head">
        <h1>Service discovery</h1>
        <SegmentedControl<Filter>
          label="Result"
          value={show}
          onChange={(v) => setQuery({ show: v === 'all' ? '' : v })}
          options={[
            { value: 'all', text: 'All' },
            { value: 'kept', text: 'Active', count: pools.total('active'), tone: 'ok' },
            { value: 'dropped', text: 'Dropped', count: pools.total('dropped') },
          ]}
        />
        <PoolSelect pools={pools} describe={describe} />
        <Search hint={pools.overview ? 'Filter by pool' : 'Filter by labels'} />
        <ServedBy of={pools.list ?? pools.counts} />
      </div>
      <LinkProblems of={link.problems} />
      <PoolOverview pools={pools} columns={[['Active', 'active'], ['Dropped', 'dropped']]} />
      {data && <UnlistedTargets list={data} pool={pools.listedPool} />}
      {data && !groups.length && none && !pools.errors.length && <Empty title="No targets discovered">Check scrape_configs in the configuration.</Empty>}
      {data && !groups.length && !none && <Empty title="No matching targets" />}
      <IncrementalList items={groups} step={20}>
        {([name, found]) => <Pool key={name} name={name} found={found} counts={pools.all.find((p) => p.name === name)} />}
      </IncrementalList>
    </>
  );
}

/** Says how many dropped targets the server has counted but not kept. */
function UnlistedTargets({ list, pool }: { list: Targets; pool?: string }) {
  const counts = Object.entries(list.droppedTargetCounts ?? {});
  const dropped = counts.reduce((sum, [name, count]) => sum + (!pool || name === pool ? count : 0), 0);
  const unlisted = dropped - list.droppedTargets.length;
  if (unlisted <= 0) return null;
  return (
    <Notice tone="info">
      {f.count(unlisted)} of {f.count(dropped)} dropped targets cannot be listed or searched, because keep_dropped_targets limits how many are kept.
    </Notice>
  );
}

function Pool({ name, found, counts }: { name: string; found: DiscoveredTarget[]; counts?: PoolCounts }) {
  const common = useMemo(() => commonLabels(found.map((t) => t.discovered)), [found]);
  return (
    <section class="card discovery">
      <header>
        <h2>{name}</h2>
        {counts && <span class="dim">{describe(counts)}</span>}
      </header>
      {Object.keys(common).length > 0 && (
        <p class="shared">
          <span class="dim">Common labels:</span> <LabelSet labels={common} onPick={filterByLabel} />
        </p>
      )}
      <div class="found heading" aria-hidden="true">
        <span>Discovered labels</span>
        <span>Target labels</span>
      </div>
      <IncrementalList items={found} step={60}>
        {(t) => <Row key={`${f.selector(t.discovered)} ${!t.labels}`} found={t} common={common} />}
      </IncrementalList>
    </section>
  );
}

function Row({ found: t, common }: { found: DiscoveredTarget; common: Labels }) {
  const [open, setOpen] = useState(false);
  return (
    <div class="found">
      <LabelSet labels={t.discovered} without={Object.keys(common)} onPick={filterByLabel} />
      <div>
        {t.labels ? <LabelSet labels={t.labels} onPick={filterByLabel} /> : <Badge>dropped by relabeling</Badge>}
        <button type="button" class="small" onClick={() => setOpen(true)}>
          Show relabeling
        </button>
      </div>
      {open && <Steps found={t} onClose={() => setOpen(false)} />}
    </div>
  );
}

/** Shows how each relabeling rule changes the labels of a target. */
function Steps({ found, onClose }: { found: DiscoveredTarget; onClose: () => void }) {
  // The state tells apart targets that differ only in a redacted label.
  const params = { scrapePool: found.pool, labels: JSON.stringify(found.discovered), state: found.labels ? 'active' : 'dropped' };
  const response = useData<{ steps: RelabelStep[] }>('/targets/relabel_steps', params);
  const steps = response.data?.steps;
  return (
    <Dialog title="Relabeling steps for target" onClose={onClose}>
      <RequestStatus of={response} subject="relabeling steps" />
      {steps && !steps.length && <Empty title="This scrape pool has no relabeling rules" />}
      <ol class="steps">
        {steps?.map((s, i) => {
          const before = i ? steps[i - 1] : { output: found.discovered, keep: true };
          if (!before.keep) return null;
          return (
            <li key={i}>
              <h3>
                {i + 1}. {s.rule.action}
              </h3>
              <code>{ruleText(s.rule)}</code>
              <Input rule={s.rule} labels={before.output} />
              {s.keep ? (
                <Changes before={before.output} after={s.output} />
              ) : (
                <p>
                  <Badge tone="warn">target dropped</Badge>
                </p>
              )}
            </li>
          );
        })}
      </ol>
      <div class="row end">
        <button type="button" class="btn" onClick={onClose}>
          Close
        </button>
      </div>
    </Dialog>
  );
}

/** The settings that each action reads. The API also returns the defaults of the others. */
const settingsByAction: Record<string, (keyof RelabelRule)[]> = {
  replace: ['source_labels', 'regex', 'target_label', 'replacement'],
  keep: ['source_labels', 'regex'],
  drop: ['source_labels', 'regex'],
  hashmod: ['source_labels', 'modulus', 'target_label'],
  labelmap: ['regex', 'replacement'],
  labeldrop: ['regex'],
  labelkeep: ['regex'],
};
const settingsOf = (rule: RelabelRule) => settingsByAction[rule.action] ?? ['source_labels', 'target_label'];

/** Formats a rule as YAML. Strings are quoted, because an empty one differs from the default. */
function ruleText(rule: RelabelRule): string {
  const sources = rule.source_labels ?? [];
  const line = (name: keyof RelabelRule): string => {
    const value = rule[name];
    if (name === 'source_labels') return `${name}: [${sources.map(f.labelName).join(', ')}]${sources.length > 1 ? `\n${line('separator')}` : ''}`;
    return `${name}: ${typeof value === 'string' ? `'${value.replaceAll("'", "''")}'` : value}`;
  };
  return settingsOf(rule).map(line).join('\n');
}

/** Shows the values that a rule reads from the labels of the previous step. */
function Input({ rule, labels }: { rule: RelabelRule; labels: Labels }) {
  if (!settingsOf(rule).includes('source_labels')) return null;
  const valueOf = (name: string) => (Object.hasOwn(labels, name) ? labels[name] : '');
  const source = (rule.source_labels ?? []).map(valueOf).join(rule.separator);
  const show = (value: string) => (
    <span class="mono value">
      <Clipped text={f.quote(value)} />
    </span>
  );
  return (
    <p>
      Source value {show(source)}
      {rule.action.endsWith('equal') && <>, target value {show(valueOf(rule.target_label!))}</>}
    </p>
  );
}

function Changes({ before, after }: { before: Labels; after: Labels }) {
  const names = [...new Set([...Object.keys(before), ...Object.keys(after)])].filter((n) => before[n] !== after[n]);
  if (!names.length) return <p class="dim">No change.</p>;
  return (
    <ul class="changes">
      {names.map((n) => (
        <li key={n}>
          {n in before && <del><Clipped text={f.label(n, before[n])} /></del>}
          {n in after && <ins><Clipped text={f.label(n, after[n])} /></ins>}
        </li>
      ))}
    </ul>
  );
}
