// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Explains a binary operator: which series it matches, or which series make it fail.
import { useMemo } from 'preact/hooks';
import { Notice, Series } from '../components';
import * as f from '../format';
import { ErrorMessage } from '../message';
import { Expandable, isTruncated, Truncated } from '../truncated';
import type { InstantSeries, Labels } from '../types';
import { preview, serialize, valueType, type Binary, type Node } from './ast';
import { match, type Conflict, type Group, type Matches } from './match';
import { useRun } from './run';
import { maxSeries } from './table';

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

interface Props {
  node: Binary;
  time: number;
  failed: boolean; // Whether the server has failed to evaluate the node.
}

export function AboutBinary({ node, time, failed }: Props) {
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
          <VectorMatching node={node} time={time} failed={failed} />
        </>
      )}
    </>
  );
}

function useOperand(node: Node, time: number) {
  const params = () => ({ query: serialize(preview(node)), time: time / 1000, limit: maxSeries });
  const { response, error, loading } = useRun<{ result: InstantSeries[] }>('/query', params, [node, time]);
  const series = useMemo(() => response?.data.result.map((s) => s.metric), [response]);
  return { series: loading ? undefined : series, error, truncated: isTruncated(response) };
}

/** Queries both sides of a binary operator and shows which series match. */
function VectorMatching({ node, time, failed }: Props) {
  const left = useOperand(node.lhs, time);
  const right = useOperand(node.rhs, time);
  const found = useMemo(() => left.series && right.series && match(node, left.series, right.series), [left.series, right.series]);
  const error = left.error ?? right.error;
  if (error && !failed) return <Notice tone="bad"><ErrorMessage of={error} /></Notice>;
  if (!found) return null;
  return (
    <>
      {(left.truncated || right.truncated) && <Truncated shown={maxSeries} noun="series of each side" unexpected>The others are not compared.</Truncated>}
      {failed || found.conflicts.length ? <Conflicts conflicts={found.conflicts} /> : <Matched found={found} />}
    </>
  );
}

const remedies: Record<Conflict['kind'], string> = {
  left: 'The left side must have one series per match group. Aggregate it, or match on more labels.',
  right: 'The right side must have one series per match group. Aggregate it, or match on more labels.',
  result: 'These series get the same labels in the result. Aggregate them, or keep a label that tells them apart.',
};

function Conflicts({ conflicts }: { conflicts: Conflict[] }) {
  return Object.entries(remedies).map(([kind, remedy]) => {
    const groups = conflicts.filter((c) => c.kind === kind);
    if (!groups.length) return null;
    const name = `Duplicate series ${kind === 'result' ? 'in the' : 'on the'} ${kind}`;
    return (
      <section key={kind} aria-label={name}>
        <h2 class="bad-text">{name}</h2>
        <p>{remedy}</p>
        <GroupList groups={groups} />
      </section>
    );
  });
}

function Matched({ found }: { found: Matches }) {
  return (
    <>
      {!found.pairs.length && <Notice tone="warn">No series match between the two sides.</Notice>}
      <Groups name="matched" groups={found.pairs} />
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
      <GroupList groups={groups} />
    </details>
  );
}

const maxGroups = 20;
const maxPerSide = 4;

function GroupList({ groups }: { groups: Group[] }) {
  return (
    <Expandable items={groups} limit={maxGroups} noun="match groups">
      {(shown) => (
        <ul class="groups">
          {shown.map((g) => (
            <li key={g.key}>
              <code>{g.key}</code>
              <Side name="left" series={g.left} />
              <Side name="right" series={g.right} />
            </li>
          ))}
        </ul>
      )}
    </Expandable>
  );
}

function Side({ name, series }: { name: string; series: Labels[] }) {
  return (
    <Expandable items={series} limit={maxPerSide} noun={`series on the ${name}`}>
      {(shown) =>
        shown.map((metric, i) => (
          <div key={i}>
            <span class="dim">{name}</span> <Series metric={metric} />
          </div>
        ))
      }
    </Expandable>
  );
}
