// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import type { ComponentChildren } from 'preact';
import { useEffect, useMemo, useRef, useState } from 'preact/hooks';
import { call, isAbort, message } from '../api';
import { serverNow } from '../clock';
import * as f from '../format';
import { shortcuts, type Shortcut } from '../hooks';
import { Empty, ExportCSV, LabelSet, Notice, Series, Time } from '../components';
import { localTime, theme } from '../settings';
import type { ExemplarSeries } from '../types';
import { exactValue, parseValue } from '../value';
import { Chart } from './chart';
import { GraphControls, layoutOf, type Layout } from './graph-controls';
import { HeatmapView, useHistogramChoice } from './heatmap-view';
import { Legend, useSelection } from './legend';
import { lines } from './lines';
import { rangeStep, type Panel } from './panels';
import type { Exemplar, Plot, PlotOptions } from './plot';
import { fetchGraph, type GraphData } from './range';
import { QueryStatus, useResponse, type Run } from './run';
import { sampleRows } from './samples';
import type { TabProps } from './table';
import { longer, shorter } from './time';

export function GraphTab({ panel, runCount, onChange }: TabProps) {
  const step = rangeStep(panel);
  const [stats, setStats] = useState(false);
  const run = useResponse(
    (signal) => (panel.expr ? fetchGraph({ expr: panel.expr, end: panel.end, range: panel.range, step, stats }, signal) : null),
    [panel.expr, panel.end, panel.range, step, stats, runCount],
  );
  const layout = layoutOf(run.response?.data.result ?? [], panel.display);
  return (
    <>
      <GraphControls panel={panel} layout={layout} onChange={onChange} />
      {/* The key drops the choice of series, histogram and exemplar when the expression changes. */}
      <GraphResult key={panel.expr} panel={panel} layout={layout} run={run} onChange={onChange}>
        <label class="check dim" title="Shows how many samples the query reads. This bypasses the result cache.">
          <input type="checkbox" checked={stats} onChange={(e) => setStats(e.currentTarget.checked)} />
          Count samples
        </label>
      </GraphResult>
    </>
  );
}

interface ResultProps extends Omit<TabProps, 'runCount'> {
  layout: Layout;
  run: Run<GraphData>;
  children: ComponentChildren; // More controls, for a result that has series.
}

/** Shows the status and the charts of a query, and exports the series that the charts show. */
function GraphResult({ panel, layout, run, onChange, children }: ResultProps) {
  const data = run.response?.data;
  const selection = useSelection(useMemo(() => (data ? lines(data.result, data.steps) : []), [data]));
  const histograms = useHistogramChoice(layout.heatmap ? data?.result : undefined);
  const shownSeries = () => {
    const lineIDs = new Set(layout.lines ? selection.visible.map((l) => l.id) : []);
    const inHeatmap = new Set(histograms.chosen?.series);
    return data!.result.filter((s) => inHeatmap.has(s) || lineIDs.has(f.selector(s.metric)));
  };
  return (
    <>
      <div class="controls">
        <QueryStatus run={run} series={data?.result.length} read={data?.samplesRead} />
        {!!data?.result.length && (
          <span class="end row">
            {children}
            <ExportCSV file="query_range.csv" rows={() => sampleRows(shownSeries())} />
          </span>
        )}
      </div>
      {!panel.expr && <Empty title="No data queried yet" />}
      {data?.result.length === 0 && <Empty title="Empty query result">This query returned no data in the selected time range.</Empty>}
      {data && <Charts panel={panel} layout={layout} data={data} selection={selection} histograms={histograms} onChange={onChange} />}
    </>
  );
}

const keys: Shortcut[] = [
  { keys: 'ArrowLeft ArrowRight', description: 'Graph: move back or forward in time' },
  { keys: '+ -', description: 'Graph: zoom in or out' },
  { keys: '0', description: 'Graph: reset the end time to now' },
];

interface ChartsProps extends Omit<TabProps, 'runCount'> {
  layout: Layout;
  data: GraphData;
  selection: ReturnType<typeof useSelection>;
  histograms: ReturnType<typeof useHistogramChoice>;
}

function Charts({ panel, layout, data, selection, histograms, onChange }: ChartsProps) {
  const local = localTime.use();
  const dark = useDark();
  useEffect(() => {
    shortcuts.set([...shortcuts.get(), ...keys]);
    return () => shortcuts.set(shortcuts.get().filter((k) => !keys.includes(k)));
  }, []);
  const press = (e: KeyboardEvent) => {
    const at = panel.end ?? serverNow();
    const change = {
      ArrowLeft: { end: at - panel.range / 2 },
      ArrowRight: { end: panel.end === null || at + panel.range / 2 > serverNow() ? null : at + panel.range / 2 },
      '+': { range: shorter(panel.range) },
      '=': { range: shorter(panel.range) },
      '-': { range: longer(panel.range) },
      0: { end: null },
    }[e.key];
    if (!change || e.ctrlKey || e.metaKey || e.altKey) return;
    e.preventDefault();
    onChange(change);
  };
  const onZoom = (from: number, to: number) => onChange({ range: Math.max(Math.round((to - from) / 1000) * 1000, 1000), end: Math.round(to / 1000) * 1000 });
  const options = { steps: data.steps, local, dark, onZoom, height: 340 };
  return (
    <>
      {panel.display === 'heatmap' && !layout.heatmap && data.result.length > 0 && (
        <Notice tone="info" title="A heatmap requires a histogram.">
          Query a native histogram, or all buckets of a classic histogram, such as <code>sum by (le) (rate(x_bucket[5m]))</code>.
        </Notice>
      )}
      {layout.heatmap && <HeatmapView histograms={histograms} options={options} onKeyDown={press} />}
      {/* Render the chart even for an empty result, so that its keyboard shortcuts keep working. */}
      {layout.lines && <LineChart panel={panel} selection={selection} options={options} onKeyDown={press} />}
    </>
  );
}

interface LineChartProps {
  panel: Panel;
  selection: ReturnType<typeof useSelection>;
  options: PlotOptions;
  onKeyDown: (e: KeyboardEvent) => void;
}

function LineChart({ panel, selection, options, onKeyDown }: LineChartProps) {
  const [picked, setPicked] = useState<Exemplar | null>(null);
  const chart = useRef<Plot>(null);
  const { from, times } = options.steps;
  const exemplars = useExemplars(panel.exemplars ? panel.expr : null, from, times[times.length - 1]);
  const { all, visible } = selection;
  return (
    <>
      <Chart
        label={`Graph of ${f.plural(visible.length, 'series', 'series')}`}
        onKeyDown={onKeyDown}
        chart={chart}
        options={{ ...options, lines: visible, stacked: panel.display === 'stacked', yMin: panel.yMin, exemplars: exemplars.found, onExemplar: setPicked }}
        inputs={[visible, panel.display, panel.yMin, exemplars.found]}
      />
      {exemplars.error && <Notice tone="warn">Error fetching exemplars: {exemplars.error}</Notice>}
      {panel.exemplars && exemplars.found?.length === 0 && <p class="dim note">No exemplars in the selected time range.</p>}
      {picked && <Picked exemplar={picked} onClose={() => setPicked(null)} />}
      {all.length > 0 && <Legend selection={selection} dark={options.dark} onHover={(i) => chart.current?.focus(i)} />}
    </>
  );
}

function Picked({ exemplar: e, onClose }: { exemplar: Exemplar; onClose: () => void }) {
  return (
    <Notice tone="info" title={<>Exemplar <span class="mono">{exactValue(e.value)}</span> at <Time at={e.time * 1000} /></>}>
      <p>
        <LabelSet labels={e.labels} />
      </p>
      <p>
        <Series metric={e.series} />
      </p>
      <button type="button" class="link" onClick={onClose}>
        Close
      </button>
    </Notice>
  );
}

function useExemplars(expr: string | null, start: number, end: number) {
  const [state, setState] = useState<{ found?: Exemplar[]; error?: string }>({});
  useEffect(() => {
    setState({});
    if (expr === null) return;
    const ctl = new AbortController();
    call<ExemplarSeries[] | null>('/query_exemplars', { query: expr, start, end }, { method: 'POST', signal: ctl.signal }).then(
      ({ data }) =>
        setState({
          found: (data ?? []).flatMap((s) => s.exemplars.map((e) => ({ time: Number(e.timestamp), value: parseValue(e.value), labels: e.labels, series: s.seriesLabels }))),
        }),
      (e) => !isAbort(e) && setState({ error: message(e) }),
    );
    return () => ctl.abort();
  }, [expr, start, end]);
  return state;
}

function useDark(): boolean {
  const chosen = theme.use();
  const [system, setSystem] = useState(() => matchMedia('(prefers-color-scheme: dark)').matches);
  useEffect(() => {
    const m = matchMedia('(prefers-color-scheme: dark)');
    const f = () => setSystem(m.matches);
    m.addEventListener('change', f);
    return () => m.removeEventListener('change', f);
  }, []);
  return chosen === 'auto' ? system : chosen === 'dark';
}
