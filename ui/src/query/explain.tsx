// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import type { ComponentChildren } from 'preact';
import { useEffect, useMemo, useState } from 'preact/hooks';
import { call, isAbort, message } from '../api';
import { serverNow } from '../clock';
import * as f from '../format';
import { useData } from '../hooks';
import { Empty, LocalAnswer, Notice, Series, Loading, ServedBy } from '../components';
import type { InstantSeries, Metadata, QueryData } from '../types';
import { children, head, preview, valueType, serialize, type Binary, type Node, type Selector } from './ast';
import type { Signature } from './functions';
import { match, type Group } from './match';
import { QueryStatus, useRun } from './run';
import { maxSeries, type TabProps } from './table';

interface Row {
  node: Node;
  depth: number;
  expr: string;
}

/** Lists the subexpressions in pre-order. Parentheses do not get a row of their own. */
function flatten(node: Node, depth = 0): Row[] {
  if (node.type === 'parenExpr') return flatten(node.expr, depth);
  return [{ node, depth, expr: serialize(node) }, ...children(node).flatMap((c) => flatten(c, depth + 1))];
}

interface Cost {
  series?: number;
  value?: string;
  seconds?: number;
  error?: string;
  node?: string;
  local?: boolean;
}

/**
 * Returns a query that counts the series of a subexpression without fetching them. A scalar is
 * queried as it is. Returns null for literals, which need no query.
 */
function countQuery({ node, expr }: Row): string | null {
  switch (valueType(node)) {
    case 'vector':
      return `count(${expr})`;
    case 'matrix':
      return `count(count_over_time(${expr}))`;
    case 'scalar':
      return node.type === 'numberLiteral' ? null : expr;
    default:
      return null;
  }
}

/** Measures the series count and evaluation time of each row, with three queries at a time. */
function useCosts(rows: Row[] | undefined, time: number): Cost[] {
  const [costs, setCosts] = useState<Cost[]>([]);
  useEffect(() => {
    setCosts([]);
    if (!rows) return;
    const ctl = new AbortController();
    let next = 0;
    const work = async () => {
      while (next < rows.length) {
        const i = next++;
        const query = countQuery(rows[i]);
        if (query === null) continue;
        const cost: Cost = {};
        try {
          const { data, node, local } = await call<QueryData>('/query', { query, time: time / 1000, stats: 'true' }, { method: 'POST', signal: ctl.signal });
          cost.node = node;
          cost.local = local;
          cost.seconds = data.stats?.timings.evalTotalTime;
          if (data.resultType === 'vector') cost.series = Number((data.result as InstantSeries[])[0]?.value?.[1] ?? 0);
          else cost.value = String(data.result[1]);
        } catch (e) {
          if (isAbort(e)) return;
          cost.error = message(e);
        }
        setCosts((all) => Object.assign([...all], { [i]: cost }));
      }
    };
    for (let i = 0; i < 3; i++) void work();
    return () => ctl.abort();
  }, [rows, time]);
  return costs;
}

export function Explain({ panel, runCount, onCopy }: TabProps & { onCopy: (change: { expr: string; tab?: 'table' }) => void }) {
  const tree = useRun<Node>('/parse_query', () => (panel.expr ? { query: panel.expr } : null), [panel.expr]);
  const rows = useMemo(() => tree.response && flatten(tree.response.data), [tree.response]);
  // The first response may correct the server's time.
  const time = useMemo(() => panel.end ?? serverNow(), [panel.end, tree.response, runCount]);
  const costs = useCosts(rows, time);
  const [chosen, setChosen] = useState(0);
  useEffect(() => setChosen(0), [panel.expr]);
  if (!panel.expr) return <Empty title="Enter an expression to explain" />;
  if (tree.error) return <QueryStatus run={tree} />;
  if (!rows) return <Loading />;
  const slowest = Math.max(...costs.map((c) => c?.seconds ?? 0));
  const nodes = [...new Set(costs.flatMap((c) => c?.node || []))];
  const row = rows[Math.min(chosen, rows.length - 1)];
  return (
    <div class="explain">
      <div class="column source">
        <LocalAnswer of={costs.find((c) => c?.local)} />
        <ServedBy of={{ node: nodes.join(' and ') || tree.response?.node }} />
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
      <div class="about">
        <pre class="code wrap">{row.expr}</pre>
        <About node={row.node} time={time} />
        {(valueType(row.node) === 'vector' || valueType(row.node) === 'matrix') && <LabelsOf expr={serialize(preview(row.node))} time={time} />}
        <div class="row">
          <button type="button" class="btn" onClick={() => onCopy({ expr: row.expr, tab: 'table' })}>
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
  if (cost.error) return <span class="costs bad-text" title={cost.error}>error</span>;
  return (
    <span class="costs">
      <span class={cost.series === 0 ? 'bad-text' : ''}>{cost.value ?? f.plural(cost.series ?? 0, 'series', 'series')}</span>
      <span class={cost.seconds && cost.seconds === slowest && slowest > 0.05 ? 'warn-text' : 'dim'}>{cost.seconds !== undefined && f.took(cost.seconds)}</span>
    </span>
  );
}

/** Lists the label names in the result of a subexpression, with the number of values of each. */
function LabelsOf({ expr, time }: { expr: string; time: number }) {
  const run = useRun<QueryData>('/query', () => ({ query: expr, time: time / 1000, limit: maxSeries }), [expr, time]);
  const names = useMemo(() => {
    const values = new Map<string, Set<string>>();
    for (const s of (run.response?.data.result as InstantSeries[] | undefined) ?? []) {
      for (const [k, v] of Object.entries(s.metric ?? {})) values.set(k, (values.get(k) ?? new Set()).add(v));
    }
    return [...values].sort((a, b) => b[1].size - a[1].size);
  }, [run.response]);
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

function About({ node, time }: { node: Node; time: number }): ComponentChildren {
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
      return <AboutBinary node={node} time={time} />;
    case 'subquery':
      return <p>Evaluates the expression at each step of the range and returns the results as a range vector.</p>;
    case 'unaryExpr':
      return <p>{node.op === '-' ? 'Negates each value.' : 'Returns each value unchanged.'}</p>;
    default:
      return null;
  }
}

function Function({ name }: { name: string }) {
  const [text, setText] = useState<Signature>();
  useEffect(() => void import('./functions').then((m) => setText(m.signature(name))), [name]);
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

const setOperators: Record<string, string> = {
  and: 'Returns the left-hand series that have a match on the right.',
  or: 'Returns all left-hand series, and the right-hand series that have no match on the left.',
  unless: 'Returns the left-hand series that have no match on the right.',
};
const comparisonOperators = ['==', '!=', '>', '<', '>=', '<='];

const cardinalities: Record<string, string> = {
  'one-to-one': ' (one-to-one)',
  'many-to-one': ' (many-to-one: several left-hand series may match one right-hand series)',
  'one-to-many': ' (one-to-many: several right-hand series may match one left-hand series)',
};

function AboutBinary({ node, time }: { node: Binary; time: number }) {
  const m = node.matching;
  const comparison = node.bool
    ? 'Returns 1 where the comparison is true, and 0 otherwise.'
    : 'Keeps the series for which the comparison is true.';
  const description =
    setOperators[node.op] ?? (comparisonOperators.includes(node.op) ? comparison : 'Applies the operator to each value.');
  return (
    <>
      <p>{description}</p>
      {m && valueType(node.lhs) === 'vector' && valueType(node.rhs) === 'vector' && (
        <>
          <p>
            Series are matched on{' '}
            {m.on
              ? m.labels.join(', ') || 'no labels, so all series match'
              : `all labels${m.labels.length ? ` except ${m.labels.join(', ')}` : ''}`}
            {cardinalities[m.card]}.
          </p>
          <VectorMatching node={node} time={time} />
        </>
      )}
    </>
  );
}

/** Queries both sides of a binary operator and shows which series match. */
function VectorMatching({ node, time }: { node: Binary; time: number }) {
  const useOperand = (n: Node) => useRun<QueryData>('/query', () => ({ query: serialize(preview(n)), time: time / 1000, limit: maxSeries }), [serialize(n), time]);
  const [left, right] = [useOperand(node.lhs), useOperand(node.rhs)];
  const found = useMemo(
    () => left.response && right.response && match(node.matching!, left.response.data.result as InstantSeries[], right.response.data.result as InstantSeries[]),
    [left.response, right.response],
  );
  if (!found) return null;
  return (
    <>
      {found.conflicts.length > 0 && (
        <Notice tone="bad" title={`The query fails: duplicate series in ${f.plural(found.conflicts.length, 'match group')}.`}>
          Aggregate the side that has duplicates, or match on more labels.
        </Notice>
      )}
      {!found.pairs.length && !found.conflicts.length && <Notice tone="warn">No series match between the two sides.</Notice>}
      <Groups name="matched" groups={found.pairs} />
      <Groups name="with duplicate series" groups={found.conflicts} />
      <Groups name="only on the left" groups={found.onlyLeft} />
      <Groups name="only on the right" groups={found.onlyRight} />
    </>
  );
}

function Groups({ name, groups }: { name: string; groups: Group[] }) {
  if (!groups.length) return null;
  return (
    <details>
      <summary>
        {f.count(groups.length)} {name}
      </summary>
      <ul class="groups">
        {groups.slice(0, 20).map((g) => (
          <li key={g.key}>
            <code>{g.key}</code>
            {[...g.left, ...g.right].slice(0, 4).map((metric, i) => (
              <div key={i}>
                <span class="dim">{i < g.left.length ? 'left' : 'right'}</span> <Series metric={metric} />
              </div>
            ))}
          </li>
        ))}
        {groups.length > 20 && <li class="dim">{f.count(groups.length - 20)} more</li>}
      </ul>
    </details>
  );
}
