// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useMemo } from 'preact/hooks';
import * as f from '../format';
import { commonLabels, Copy, Empty, ExportCSV, Series, Table, Time } from '../components';
import type { InstantSeries, Labels, QueryData } from '../types';
import { parseValue } from '../value';
import { HistogramChart } from './histogram';
import type { Panel } from './panels';
import { samplesOf } from './range';
import { QueryStatus, useRun } from './run';
import { resultRows, samples } from './samples';
import { TimeInput } from './time';

export interface TabProps {
  panel: Panel;
  runCount: number;
  onChange: (change: Partial<Panel>) => void;
}

/** The maximum number of series to fetch for a table, to limit the browser's memory usage. */
export const maxSeries = 10_000;

export function TableTab({ panel, runCount, onChange }: TabProps) {
  const run = useRun<QueryData>(
    '/query',
    // Without a time, the node uses its own clock.
    () => (panel.expr ? { query: panel.expr, time: panel.end === null ? undefined : panel.end / 1000, stats: 'true', limit: maxSeries } : null),
    [panel.expr, panel.end, runCount],
  );
  const data = run.response?.data;
  const rows = data && (data.resultType === 'vector' || data.resultType === 'matrix') ? data.result : undefined;
  return (
    <>
      <div class="controls">
        <TimeInput label="Evaluation time" value={panel.end} step={panel.range / 2} onChange={(end) => onChange({ end })} />
        <QueryStatus run={run} series={rows?.length} read={samplesOf(data)} />
        {data && rows?.length !== 0 && (
          <span class="end row">
            <ExportCSV file="query.csv" rows={() => resultRows(data)} />
          </span>
        )}
      </div>
      {!panel.expr && (
        <Empty title="No data queried yet">
          Enter an expression and press <code>Enter</code>. Use <code>Shift</code>+<code>Enter</code> for a new line.
        </Empty>
      )}
      {data && !rows && (
        <p class="scalar">
          <span class="mono">{(data.result as [number, string])[1]}</span> <span class="dim">{data.resultType}</span>
        </p>
      )}
      {rows && !rows.length && (
        <Empty title="Empty query result">This query returned no data. The Explain tab shows which subexpression is empty.</Empty>
      )}
      {rows && rows.length > 0 && <Result rows={rows} />}
    </>
  );
}

/** Returns the newest value of a series, or the count of its newest histogram. */
function sortValue(s: InstantSeries): number {
  const newest = s.value?.[1] ?? samples(s).at(-1)?.[1] ?? '';
  return parseValue(typeof newest === 'string' ? newest : newest.count);
}

/**
 * The result table. Labels that all series share are shown once, so that the differences stand out.
 */
function Result({ rows }: { rows: InstantSeries[] }) {
  const common = useMemo(() => commonLabels(rows.map((r) => r.metric)), [rows]);
  const rest = (metric: Labels) => Object.fromEntries(Object.entries(metric).filter(([name]) => !Object.hasOwn(common, name)));
  const columns = useMemo(
    () => [
      {
        name: 'Series',
        wide: true,
        sort: (r: InstantSeries) => f.selector(r.metric),
        cell: (r: InstantSeries) => (
          <span class="with-copy">
            <Series metric={rest(r.metric)} />
            <Copy text={f.selector(r.metric)} />
          </span>
        ),
      },
      {
        name: 'Value',
        right: true,
        sort: sortValue,
        cell: (r: InstantSeries) => <Value of={r} />,
      },
    ],
    [common],
  );
  return (
    <>
      {Object.keys(common).length > 0 && (
        <p class="common">
          <span class="dim">Common labels:</span> <Series metric={common} />
        </p>
      )}
      <Table label="Result" stacked columns={columns} rows={rows} id={(_, i) => i} />
    </>
  );
}

function Value({ of }: { of: InstantSeries }) {
  if (of.value) return <span class="mono value">{of.value[1]}</span>;
  if (of.histogram) return <HistogramChart histogram={of.histogram[1]} />;
  return (
    <ul class="mono">
      {samples(of).map(([time, value]) => (
        <li key={time}>
          {typeof value === 'string' ? value : `{count:${value.count}, sum:${value.sum}}`} <span class="dim">@ <Time at={time * 1000} /></span>
        </li>
      ))}
    </ul>
  );
}
