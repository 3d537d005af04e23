// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useEffect, useMemo, useRef, useState } from 'preact/hooks';
import { call, isAbort, message } from '../api';
import { serverNow } from '../clock';
import * as f from '../format';
import { shortcuts, type Shortcut } from '../hooks';
import { SegmentedControl, Empty, ExportCSV, LabelSet, Notice, Series, Time, Loading } from '../components';
import { localTime, theme } from '../settings';
import type { ExemplarSeries, RangeData } from '../types';
import { exactValue, parseValue } from '../value';
import { classicGroups, fromClassic, fromNative, isClassic, type Heatmap } from './heatmap';
import { Legend, useSelection } from './legend';
import { lines } from './lines';
import { rangeStep, type Display } from './panels';
import type { Exemplar, Plot, PlotOptions } from './plot';
import { fetchGraph, type Steps } from './range';
import { QueryStatus, useResponse } from './run';
import { sampleRows } from './samples';
import type { TabProps } from './table';
import { longer, TimeInput, RangeInput, shorter } from './time';

export function GraphTab({ panel, runCount, onChange }: TabProps) {
  const step = rangeStep(panel);
  const [stats, setStats] = useState(false);
  const run = useResponse(
    (signal) => (panel.expr ? fetchGraph({ expr: panel.expr, end: panel.end, range: panel.range, step, stats }, signal) : null),
    [panel.expr, panel.end, panel.range, step, stats, runCount],
  );
  const result = run.response?.data.result;
  const onlyHistograms = !!result?.length && result.every((s) => s.histograms && !s.values);
  return (
    <>
      <div class="controls">
        <RangeInput value={panel.range} onChange={(range) => onChange({ range })} />
        <TimeInput label="End time" value={panel.end} step={panel.range / 2} onChange={(end) => onChange({ end })} />
        <select
          aria-label="Resolution"
          value={panel.step ? 'custom' : panel.density}
          onChange={(e) => {
            const v = e.currentTarget.value;
            onChange(v === 'custom' ? { step } : { density: v as 'low', step: null });
          }}
        >
          <option value="low">Low res.</option>
          <option value="medium">Medium res.</option>
          <option value="high">High res.</option>
          <option value="custom">Custom…</option>
        </select>
        {panel.step && <Step value={panel.step} onChange={(ms) => onChange({ step: ms })} />}
        <SegmentedControl<Display>
          label="Display mode"
          value={onlyHistograms ? 'heatmap' : panel.display}
          onChange={(display) => onChange({ display })}
          options={[
            { value: 'lines', text: 'Unstacked' },
            { value: 'stacked', text: 'Stacked' },
            { value: 'heatmap', text: 'Heatmap' },
          ]}
        />
        <label class="check">
          <input type="checkbox" checked={panel.yMin === 0} onChange={(e) => onChange({ yMin: e.currentTarget.checked ? 0 : null })} />
          Start Y axis at 0
        </label>
        <label class="check">
          <input type="checkbox" checked={panel.exemplars} onChange={(e) => onChange({ exemplars: e.currentTarget.checked })} />
          Show exemplars
        </label>
      </div>
      <div class="controls">
        <QueryStatus run={run} series={result?.length} read={run.response?.data.samplesRead} />
        {result && result.length > 0 && (
          <span class="end row">
            <label class="check dim" title="Shows how many samples the query reads. This bypasses the result cache.">
              <input type="checkbox" checked={stats} onChange={(e) => setStats(e.currentTarget.checked)} />
              Count samples
            </label>
            <ExportCSV file="query_range.csv" rows={() => sampleRows(result)} />
          </span>
        )}
      </div>
      {!panel.expr && <Empty title="No data queried yet" />}
      {result && !result.length && <Empty title="Empty query result">This query returned no data in the selected time range.</Empty>}
      {/* The key drops the choice of series, histogram and exemplar when the expression changes. */}
      {run.response && <Graph key={panel.expr} panel={panel} onChange={onChange} series={run.response.data.result} steps={run.response.data.steps} />}
    </>
  );
}

function Step({ value, onChange }: { value: number; onChange: (ms: number) => void }) {
  return (
    <input
      size={5}
      aria-label="Step"
      title="Query resolution step, such as 15s"
      defaultValue={f.duration(value)}
      key={value}
      onChange={(e) => {
        const ms = f.parseDuration(e.currentTarget.value);
        if (ms) onChange(ms);
        else e.currentTarget.value = f.duration(value);
      }}
    />
  );
}

const keys: Shortcut[] = [
  { keys: 'ArrowLeft ArrowRight', description: 'Graph: move back or forward in time' },
  { keys: '+ -', description: 'Graph: zoom in or out' },
  { keys: '0', description: 'Graph: reset the end time to now' },
];

interface GraphProps {
  panel: TabProps['panel'];
  onChange: TabProps['onChange'];
  series: RangeData['result'];
  steps: Steps;
}

function Graph({ panel, onChange, series, steps }: GraphProps) {
  const local = localTime.use();
  const dark = useDark();
  const [picked, setPicked] = useState<Exemplar | null>(null);
  const chart = useRef<Plot>(null);
  const xs = steps.times;
  const exemplars = useExemplars(panel.exemplars ? panel.expr : null, xs[0], xs[xs.length - 1]);
  const all = useMemo(() => lines(series, steps), [series, steps]);
  const selection = useSelection(all);
  const { visible } = selection;
  const histograms = useMemo(() => series.filter((s) => s.histograms), [series]);
  const wantsHeat = histograms.length > 0 || (panel.display === 'heatmap' && isClassic(series));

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
  const shared = { xs, local, dark, onZoom };
  return (
    <>
      {panel.display === 'heatmap' && !wantsHeat && (
        <Notice tone="info" title="A heatmap requires a histogram.">
          Query a native histogram, or all buckets of a classic histogram, such as <code>sum by (le) (rate(x_bucket[5m]))</code>.
        </Notice>
      )}
      {wantsHeat && <HeatmapView series={series} steps={steps} shared={shared} onKeyDown={press} />}
      {/* Render the chart even for an empty result, so that its keyboard shortcuts keep working. */}
      {(all.length > 0 || !series.length) && !(wantsHeat && !histograms.length) && (
        <>
          <Chart
            label={`Graph of ${f.plural(visible.length, 'series', 'series')}`}
            onKeyDown={press}
            chart={chart}
            options={{ ...shared, lines: visible, stacked: panel.display === 'stacked', yMin: panel.yMin, exemplars: exemplars.found, onExemplar: setPicked, height: 340 }}
            inputs={[visible, panel.display, panel.yMin, exemplars.found, local, dark]}
          />
          {exemplars.error && <Notice tone="warn">Error fetching exemplars: {exemplars.error}</Notice>}
          {panel.exemplars && exemplars.found?.length === 0 && <p class="dim note">No exemplars in the selected time range.</p>}
          {picked && <Picked exemplar={picked} onClose={() => setPicked(null)} />}
          {all.length > 0 && <Legend selection={selection} dark={dark} onHover={(i) => chart.current?.focus(i)} />}
        </>
      )}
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

interface ChartProps {
  label: string;
  options: PlotOptions;
  inputs: unknown[]; // The chart is redrawn when one of these values changes.
  chart?: { current: Plot | null };
  onKeyDown: (e: KeyboardEvent) => void;
}

function Chart({ label, options, inputs, chart, onKeyDown }: ChartProps) {
  const box = useRef<HTMLDivElement>(null);
  const [lib, setLib] = useState<typeof import('./plot')>();
  const latest = useRef(options);
  latest.current = options;
  useEffect(() => void import('./plot').then(setLib), []);
  useEffect(() => {
    if (!lib || !box.current) return;
    const p = lib.plot(box.current, {
      ...latest.current,
      onZoom: (a, b) => latest.current.onZoom(a, b),
      onExemplar: (e) => latest.current.onExemplar?.(e),
    });
    if (chart) chart.current = p;
    const o = new ResizeObserver(([e]) => p.resize(e.contentRect.width));
    o.observe(box.current);
    return () => {
      o.disconnect();
      p.close();
      if (chart) chart.current = null;
    };
  }, [lib, options.xs, ...inputs]);
  return (
    <div
      class="chart"
      ref={box}
      role="group"
      aria-label={`${label}. Use the arrow keys to move in time, and plus and minus to zoom.`}
      tabIndex={0}
      onKeyDown={onKeyDown}
      style={{ minHeight: options.height }}
    >
      {!lib && <Loading />}
    </div>
  );
}

/** Shows the heatmap of one histogram, and a selector if the result has several. */
function HeatmapView(p: { series: RangeData['result']; steps: Steps; shared: Omit<PlotOptions, 'height'>; onKeyDown: (e: KeyboardEvent) => void }) {
  const [chosen, setChosen] = useState('');
  const maps = useMemo(() => {
    const native = p.series.filter((s) => s.histograms).map((s) => ({ id: f.selector(s.metric), heat: () => fromNative(s, p.steps) }));
    if (native.length) return native;
    return classicGroups(p.series).map((g) => ({ id: f.selector(g.metric), heat: () => fromClassic(g.buckets, p.steps) }));
  }, [p.series]);
  const map = maps.find((m) => m.id === chosen) ?? maps[0];
  const heat: Heatmap = useMemo(() => map.heat(), [map]);
  return (
    <>
      {maps.length > 1 && (
        <div class="controls">
          <select aria-label="Histogram" value={map.id} onChange={(e) => setChosen(e.currentTarget.value)}>
            {maps.map((m) => (
              <option key={m.id} value={m.id}>
                {m.id}
              </option>
            ))}
          </select>
          <span class="dim">Showing 1 of {maps.length} histograms. Use sum() to aggregate them.</span>
        </div>
      )}
      <Chart label="Heatmap" onKeyDown={p.onKeyDown} options={{ ...p.shared, heat, height: 340 }} inputs={[heat, p.shared.local, p.shared.dark]} />
    </>
  );
}
