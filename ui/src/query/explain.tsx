// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import type { ComponentChildren } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { serverNow } from '../clock';
import * as f from '../format';
import { ErrorMessage } from '../message';
import { useData } from '../hooks';
import { Empty, LocalAnswer, Notice, Loading, ServedBy, Time } from '../components';
import { LoadError, useLazy } from '../lazy';
import { Message } from '../message';
import { isTruncated, Truncated } from '../truncated';
import type { InstantSeries, Metadata } from '../types';
import { head, preview, valueType, serialize, type Node, type Selector } from './ast';
import { AboutBinary } from './binary';
import { causeOfFailure, countQuery, flatten, useCosts, type Cost, type Row } from './costs';
import { useGraphFailure, type GraphFailure } from './graph-failure';
import { rangeStep, type Panel } from './panels';
import { QueryStatus, useRun } from './run';
import { maxSeries, type TabProps } from './table';
import { TimeInput } from './time';

/**
 * Explains an expression at the panel's end time. If the expression fails only at an earlier step
 * of the graph, it is explained at that step, until the user chooses a time.
 */
export function Explain({ panel, runCount, onChange, onCopy }: TabProps & { onCopy: (change: Partial<Panel>) => void }) {
  const tree = useRun<Node>('/parse_query', () => (panel.expr ? { query: panel.expr } : null), [panel.expr, panel.end, runCount]);
  const rows = useMemo(() => tree.response && flatten(tree.response.data), [tree.response]);
  // The first response may correct the server's time.
  const end = useMemo(() => panel.end ?? serverNow(), [tree.response]);
  const hasGraph = !!rows && !tree.loading && panel.tab !== 'table' && ['vector', 'scalar'].includes(valueType(rows[0].node));
  const { failure, searching } = useGraphFailure(hasGraph ? panel.expr : null, { end: Math.round(end), range: panel.range, step: rangeStep(panel) });
  const [followsFailure, setFollowsFailure] = useState(true);
  const failedStep = followsFailure ? failure?.time : undefined;
  const time = failedStep ?? end;
  const costs = useCosts(tree.loading ? undefined : rows, time);
  const chooseTime = (chosen: number | null) => {
    setFollowsFailure(false);
    onChange({ end: chosen });
  };
  if (!panel.expr) return <Empty title="Enter an expression to explain" />;
  if (tree.error) return <QueryStatus run={tree} />;
  if (!rows) return <Loading />;
  return (
    <>
      <div class="controls">
        <span class="dim">Evaluated at</span>
        {/* Above another tab, the tree view has that tab's time input. */}
        {panel.tab === 'explain' ? (
          <TimeInput label="Evaluation time" value={failedStep ?? panel.end} step={panel.range / 2} onChange={chooseTime} />
        ) : (
          <Time at={time} />
        )}
        {searching && <span class="dim">Checking the range of the graph…</span>}
        {failure && <FailureNotice failure={failure} follows={followsFailure} onFollow={setFollowsFailure} />}
      </div>
      <Tree rows={rows} costs={costs} time={time} parsedBy={tree.response?.node} onCopy={(expr) => onCopy({ expr, tab: 'table', end: failedStep ?? panel.end })} />
    </>
  );
}

function FailureNotice(p: { failure: GraphFailure; follows: boolean; onFollow: (follows: boolean) => void }) {
  const { time, error } = p.failure;
  if (time === undefined) return <Notice tone="warn" title="The query fails as a graph."><Message text={error} /></Notice>;
  return (
    <Notice tone="warn" title={<>The graph of this query first fails at <Time at={time} />.</>}>
      <button type="button" class="link" onClick={() => p.onFollow(!p.follows)}>
        {p.follows ? 'Explain the end of the range instead' : 'Explain that time'}
      </button>
    </Notice>
  );
}

interface TreeProps {
  rows: Row[];
  costs: Cost[];
  time: number;
  parsedBy?: string;
  onCopy: (expr: string) => void;
}

function Tree({ rows, costs, time, parsedBy, onCopy }: TreeProps) {
  const [chosen, setChosen] = useState<number>();
  const slowest = Math.max(...costs.map((c) => c?.seconds ?? 0));
  const nodes = [...new Set(costs.flatMap((c) => c?.node || []))];
  const cause = causeOfFailure(rows, costs);
  const selected = chosen ?? Math.max(cause, 0);
  const row = rows[selected];
  const error = costs[selected]?.error ?? costs[cause]?.error;
  return (
    <div class="explain">
      <div class="column source">
        {error && (
          <Notice tone="bad" title="Error executing query">
            {error}
          </Notice>
        )}
        <LocalAnswer of={costs.find((c) => c?.local)} />
        <ServedBy of={{ node: nodes.join(' and ') || parsedBy }} />
      </div>
      <ul class="tree" aria-label="Query tree">
        {rows.map((r, i) => (
          <li key={i}>
            <button type="button" aria-pressed={r === row} onClick={() => setChosen(i)} style={{ paddingInlineStart: `${10 + r.depth * 18}px` }}>
              <code>{head(r.node)}</code>
              <Costs cost={costs[i]} slowest={slowest} known={countQuery(r) !== null} />
            </button>
          </li>
        ))}
      </ul>
      <div class="about" key={selected}>
        <pre class="code wrap">{row.expr}</pre>
        <Subexpression node={row.node} time={time} failed={!!costs[selected]?.error} />
        <div class="row">
          <button type="button" class="btn" onClick={() => onCopy(row.expr)}>
            Query this subexpression
          </button>
        </div>
      </div>
    </div>
  );
}

function Costs({ cost, slowest, known }: { cost?: Cost; slowest: number; known: boolean }) {
  if (!known) return null;
  if (!cost) return <span class="costs dim">…</span>;
  if (cost.error) return <span class="costs bad-text">error</span>;
  return (
    <span class="costs">
      <span class={cost.series === 0 ? 'bad-text' : ''}>{cost.value ?? f.plural(cost.series ?? 0, 'series', 'series')}</span>
      <span class={cost.seconds && cost.seconds === slowest && slowest > 0.05 ? 'warn-text' : 'dim'}>{cost.seconds !== undefined && f.took(cost.seconds)}</span>
    </span>
  );
}

/** Describes a subexpression and its result. failed says that its error is already shown. */
function Subexpression({ node, time, failed }: { node: Node; time: number; failed: boolean }) {
  const hasSeries = valueType(node) === 'vector' || valueType(node) === 'matrix';
  const params = () => (hasSeries ? { query: serialize(preview(node)), time: time / 1000, limit: maxSeries } : null);
  const run = useRun<{ result: InstantSeries[] }>('/query', params, [node, time]);
  return (
    <>
      {!!run.error && !failed && <Notice tone="bad"><ErrorMessage of={run.error} /></Notice>}
      <About node={node} time={time} failed={failed || !!run.error} />
      {run.response && !run.loading && <LabelsOf series={run.response.data.result} />}
      {!run.loading && isTruncated(run.response) && <Truncated shown={maxSeries} noun="series">The labels of the others are not counted.</Truncated>}
    </>
  );
}

/** Lists the label names of some series, with the number of values of each. */
function LabelsOf({ series }: { series: InstantSeries[] }) {
  const names = useMemo(() => {
    const values = new Map<string, Set<string>>();
    for (const s of series) {
      for (const [k, v] of Object.entries(s.metric)) values.set(k, (values.get(k) ?? new Set()).add(v));
    }
    return [...values].sort((a, b) => b[1].size - a[1].size);
  }, [series]);
  if (!names.length) return null;
  return (
    <div class="scroll" tabIndex={0} role="region" aria-label="Labels of the result">
      <table class="plain">
        <thead>
          <tr>
            <th>Label</th>
            <th class="right">Values</th>
            <th class="wide">Examples</th>
          </tr>
        </thead>
        <tbody>
          {names.map(([name, values]) => (
            <tr key={name}>
              <td class="mono nowrap">{name}</td>
              <td class="right">{f.count(values.size)}</td>
              <td class="mono wide dim">{[...values].slice(0, 4).join(', ')}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

function About({ node, time, failed }: { node: Node; time: number; failed: boolean }): ComponentChildren {
  switch (node.type) {
    case 'aggregation': {
      const keep = node.without
        ? `Groups by all labels${node.grouping.length ? ` except ${node.grouping.join(', ')}` : ''}.`
        : node.grouping.length
          ? `Groups by ${node.grouping.join(' and ')}. All other labels are dropped.`
          : 'Aggregates all series into one. All labels are dropped.';
      return (
        <>
          <Function name={node.op} />
          {!/^(topk|bottomk|limit)/.test(node.op) && <p>{keep}</p>}
        </>
      );
    }
    case 'call':
      return <Function name={node.func.name} />;
    case 'vectorSelector':
    case 'matrixSelector':
      return <AboutSelector node={node} />;
    case 'binaryExpr':
      return <AboutBinary node={node} time={time} failed={failed} />;
    case 'subquery':
      return <p>Evaluates the expression at each step of the range and returns the results as a range vector.</p>;
    case 'unaryExpr':
      return <p>{node.op === '-' ? 'Negates each value.' : 'Returns each value unchanged.'}</p>;
    default:
      return null;
  }
}

const loadFunctions = () => import('./functions');

function Function({ name }: { name: string }) {
  const { module: functions, failed } = useLazy(loadFunctions);
  if (failed) return <LoadError subject="the description of the function" />;
  const text = functions?.signature(name);
  if (!text) return null;
  return (
    <p>
      <code>{text.form}</code>
      <br />
      {text.description}
    </p>
  );
}

function AboutSelector({ node }: { node: Selector }) {
  const own = useData<Metadata>(node.name ? '/metadata' : null, { metric: node.name }).data;
  // In OpenMetrics, the metadata of x_total is stored under x.
  const family = f.metricFamily(node.name);
  const whole = useData<Metadata>(own && !own[node.name] ? '/metadata' : null, { metric: family }).data;
  const meta = (own?.[node.name] ?? whole?.[family])?.[0];
  const words = { '=': 'is', '!=': 'is not', '=~': 'matches', '!~': 'does not match' };
  return (
    <>
      {meta && (
        <p>
          {meta.help} <span class="dim">({meta.type}{meta.unit && `, in ${meta.unit}`})</span>
        </p>
      )}
      <p>
        Selects {node.type === 'matrixSelector' ? `the last ${f.duration(node.range!)} of samples` : 'the latest sample'} of each series
        {node.matchers.length > 0 && ' where:'}
      </p>
      <ul class="matchers">
        {node.matchers.map((m) => (
          <li key={m.name + m.type + m.value}>
            <code>{f.labelName(m.name)}</code> {words[m.type]} <code>{f.quote(m.value)}</code>
          </li>
        ))}
      </ul>
    </>
  );
}
