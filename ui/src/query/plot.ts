// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Draws line graphs, heatmaps and exemplars with uPlot (https://github.com/leeoniya/uPlot).
import uPlot from 'uplot';
import 'uplot/dist/uPlot.min.css';
import * as f from '../format';
import { axisLabels, exactValue } from '../value';
import { density, heatColor, type Heatmap } from './heatmap';
import { color, text, type Line } from './lines';
import type { Steps } from './steps';
import type { Labels } from '../types';

export interface Exemplar {
  time: number; // In Unix seconds.
  value: number;
  labels: Labels;
  series: Labels;
}

export interface PlotOptions {
  steps: Steps;
  lines?: Line[];
  stacked?: boolean;
  yMin?: number | null;
  heat?: Heatmap;
  exemplars?: Exemplar[];
  local: boolean;
  dark: boolean;
  height: number;
  onZoom: (from: number, to: number) => void; // Times are in Unix milliseconds.
  onExemplar?: (e: Exemplar) => void;
}

export interface Plot {
  resize(width: number): void;
  focus(line: number | null): void;
  close(): void;
}

function ticks(local: boolean) {
  return (_: uPlot, splits: number[], _axis: number, _space: number, incr: number) => {
    let day = '';
    return splits.map((s) => {
      const t = f.time(s * 1000, local);
      const clock = incr >= 86400 ? '' : incr < 60 ? t.slice(11) : t.slice(11, 16);
      const date = t.slice(0, 10) === day ? '' : t.slice(5, 10);
      day = t.slice(0, 10);
      return [clock, date].filter(Boolean).join('\n');
    });
  };
}

/**
 * Returns the power of ten by which values are divided for uPlot, which draws no axis for very large
 * or very small numbers.
 */
function unitOf(lines: Line[]): number {
  let largest = 0;
  for (const l of lines) {
    for (const y of l.ys) if (y !== null) largest = Math.max(largest, Math.abs(y));
  }
  const ordinary = largest === 0 || (largest > 1e-12 && largest < 1e18);
  return ordinary ? 1 : 10 ** Math.max(Math.floor(Math.log10(largest)), -308);
}

/** Returns the cumulative values for a stacked graph. A gap stays a gap, and adds nothing. */
function stack(lines: Line['ys'][], length: number): Line['ys'][] {
  const sum = new Array<number>(length).fill(0);
  return lines.map((ys) => ys.map((y, i) => (y === null ? null : (sum[i] += y))));
}

/** Returns the range of the Y axis. It includes the baseline, if there is one, and all values. */
function yRange(min: number, max: number, baseline: number | null): uPlot.Range.MinMax {
  if (baseline === null) return uPlot.rangeNum(min, max, 0.08, true);
  const [lo, hi] = uPlot.rangeNum(Math.min(min, baseline), Math.max(max, baseline), 0.08, true);
  if (min >= baseline) return [baseline, hi];
  return [lo, max <= baseline ? baseline : hi];
}

export function plot(parent: HTMLElement, o: PlotOptions): Plot {
  const style = (name: string) => {
    const probe = document.createElement('i');
    probe.style.color = `var(${name})`;
    parent.append(probe);
    const c = getComputedStyle(probe).color;
    probe.remove();
    return c;
  };
  const [dim, line, card] = [style('--dim'), style('--line'), style('--card')];
  const lines = o.lines ?? [];
  const { heat } = o;
  const xs = o.steps.times;
  const axis: uPlot.Axis = { stroke: dim, grid: { stroke: line, width: 1 }, ticks: { show: false }, font: '12px system-ui, sans-serif', gap: 6 };
  const bounds = axisLabels(heat?.bounds ?? []);
  const bound = (row: number) => bounds[row] ?? '';
  const tip = document.createElement('div');
  tip.className = 'tip';
  tip.hidden = true;
  const unit = unitOf(lines);
  const scaled = lines.map((l) => (unit === 1 ? l.ys : l.ys.map((y) => (y === null ? null : y / unit))));
  const ys = !lines.length ? [xs.map(() => null)] : o.stacked ? stack(scaled, xs.length) : scaled;
  const baseline = o.stacked ? 0 : o.yMin == null ? null : o.yMin / unit;
  let near: number | null = null;
  let spots: { x: number; y: number; exemplar: Exemplar }[] = [];
  // Highlighting one line redraws all of them, which is too slow for large graphs.
  const focusable = lines.length > 1 && lines.length * xs.length <= 50_000;

  const u: uPlot = new uPlot(
    {
      width: Math.max(parent.clientWidth, 100),
      height: o.height,
      legend: { show: false },
      tzDate: (s) => (o.local ? new Date(s * 1000) : uPlot.tzDate(new Date(s * 1000), 'Etc/UTC')),
      scales: {
        x: { time: true, range: () => [o.steps.from, xs[xs.length - 1]] },
        y: heat
          ? { range: () => [0, Math.max(heat.bounds.length - 1, 1)] }
          : { range: (_u, min, max) => (min === null || max === null ? [0, 1] : yRange(min, max, baseline)) },
      },
      axes: [
        { ...axis, values: ticks(o.local), space: 70, size: 40 },
        {
          ...axis,
          values: (_u, splits) => (heat ? splits.map(bound) : axisLabels(splits.map((y) => y * unit))),
          incrs: heat ? [1, 2, 5, 10, 20, 50, 100, 200, 500] : undefined,
          size: (_u, values) => 14 + 8 * Math.max(3, ...(values ?? []).map((v) => v.length)),
        },
      ],
      padding: [null, 32, null, null], // Half of a time label can lie beyond the right edge.
      focus: { alpha: focusable ? 0.25 : 1 },
      cursor: {
        drag: { x: true, y: false, setScale: false },
        focus: { prox: heat ? -1 : 40 },
        points: { one: true, size: 7 },
        // All graphs show the cursor, but a drag zooms only the graph that it starts in.
        sync: { key: 'time', setSeries: false, filters: { pub: (type) => type === 'mousemove', sub: () => true } },
      },
      series: [
        {},
        ...(!lines.length ? [{ show: true, paths: () => null, points: { show: false } }] : []),
        ...lines.map((l): uPlot.Series => ({
          stroke: color(l.color, o.dark),
          width: lines.length > 50 ? 1 : 1.5,
          points: l.isolated.length ? { show: true, size: 5, filter: () => l.isolated, fill: color(l.color, o.dark) } : { show: false },
        })),
      ],
      hooks: {
        setSelect: [
          (u) => {
            if (u.select.width < 4) return;
            o.onZoom(u.posToVal(u.select.left, 'x') * 1000, u.posToVal(u.select.left + u.select.width, 'x') * 1000);
          },
        ],
        setSeries: [(_u, i) => (near = i)],
        setCursor: [(u) => show(u)],
        drawClear: heat ? [(u) => drawHeat(u, heat, o)] : [],
        drawAxes: o.stacked ? [(u) => drawAreas(u, lines, o)] : [],
        draw: [(u) => (spots = drawExemplars(u, o.exemplars ?? [], unit, o.dark, card))],
      },
    },
    [xs, ...ys] as uPlot.AlignedData,
    parent,
  );
  u.over.append(tip);
  u.over.addEventListener('click', () => {
    const { left = -1, top = -1 } = u.cursor;
    const hit = spots.find((s) => Math.hypot(s.x - left, s.y - top) < 9);
    if (hit) o.onExemplar?.(hit.exemplar);
  });

  function show(u: uPlot) {
    const { left = -1, top = -1, idx } = u.cursor;
    const rows = left < 0 || idx == null ? [] : describe(u, idx, top);
    tip.hidden = !rows.length;
    if (!rows.length) return;
    tip.replaceChildren(...rows);
    const right = left > u.over.clientWidth / 2;
    tip.style.left = right ? '' : `${left + 14}px`;
    tip.style.right = right ? `${u.over.clientWidth - left + 14}px` : '';
    tip.style.top = `${Math.max(0, Math.min(top - 10, u.over.clientHeight - tip.clientHeight))}px`;
  }

  function describe(u: uPlot, idx: number, top: number): HTMLElement[] {
    const row = (name: string, value: string, mark?: string) => {
      const p = document.createElement('div');
      const b = document.createElement('b');
      b.textContent = value;
      p.append(b, ` ${name}`);
      if (mark) p.style.setProperty('--mark', mark);
      return p;
    };
    const time = row('', f.time(xs[idx] * 1000, o.local));
    if (heat) {
      const y = Math.floor(u.posToVal(top, 'y'));
      const cell = heat.cells.find((c) => c.x === idx && c.from <= y && y < c.to);
      if (!cell) return [];
      return [time, row(`from ${exactValue(heat.bounds[cell.from])} to ${exactValue(heat.bounds[cell.to])}`, exactValue(cell.count))];
    }
    const l = near === null ? undefined : lines[near - 1];
    const y = l?.ys[idx];
    if (!l || y == null) return [];
    return [time, row(text(l.shown), exactValue(y), color(l.color, o.dark))];
  }

  return {
    resize: (width) => width > 50 && width !== u.width && u.setSize({ width, height: o.height }),
    focus: (i) => focusable && u.setSeries(i === null ? null : i + 1, { focus: i !== null }),
    close: () => u.destroy(),
  };
}

/**
 * Fills the area between each stacked line and the lines below it. uPlot's bands would leave a hole
 * in an area wherever the next lower line has a gap.
 */
function drawAreas(u: uPlot, lines: Line[], o: PlotOptions) {
  const { ctx } = u;
  const xs = o.steps.times.map((x) => u.valToPos(x, 'x', true));
  const floor = xs.map(() => u.valToPos(0, 'y', true));
  ctx.save();
  lines.forEach((l, n) => {
    const tops = u.data[n + 1];
    ctx.beginPath();
    for (let start = 0; start < xs.length; start++) {
      if (tops[start] === null) continue;
      let end = start;
      while (tops[end + 1] != null) end++;
      ctx.moveTo(xs[end], floor[end]);
      for (let i = end - 1; i >= start; i--) ctx.lineTo(xs[i], floor[i]);
      for (let i = start; i <= end; i++) {
        floor[i] = u.valToPos(tops[i]!, 'y', true);
        ctx.lineTo(xs[i], floor[i]);
      }
      start = end;
    }
    ctx.globalAlpha = u.series[n + 1].alpha ?? 1;
    ctx.fillStyle = color(l.color, o.dark, 0.35);
    ctx.fill();
  });
  ctx.restore();
}

function drawHeat(u: uPlot, h: Heatmap, o: PlotOptions) {
  const { ctx } = u;
  const { from, step, times } = o.steps;
  const w = Math.max(1, u.valToPos(from + step, 'x', true) - u.bbox.left);
  ctx.save();
  ctx.beginPath();
  ctx.rect(u.bbox.left, u.bbox.top, u.bbox.width, u.bbox.height);
  ctx.clip();
  for (const c of h.cells) {
    ctx.fillStyle = heatColor(density(c) / h.max, o.dark);
    const x = u.valToPos(times[c.x], 'x', true);
    const top = u.valToPos(c.to, 'y', true);
    ctx.fillRect(Math.floor(x - w / 2), Math.floor(top), Math.ceil(w), Math.ceil(u.valToPos(c.from, 'y', true) - top));
  }
  ctx.restore();
}

/**
 * Draws the exemplars and returns their positions. Values outside the Y range are clamped to the
 * edge, and only one of several overlapping exemplars is drawn.
 */
function drawExemplars(u: uPlot, all: Exemplar[], unit: number, dark: boolean, edge: string) {
  const taken = new Set<string>();
  const spots: { x: number; y: number; exemplar: Exemplar }[] = [];
  const { ctx } = u;
  const px = devicePixelRatio;
  const [min, max] = [u.scales.y.min ?? 0, u.scales.y.max ?? 1];
  ctx.save();
  ctx.lineWidth = px;
  for (const exemplar of all) {
    const x = u.valToPos(exemplar.time, 'x');
    const y = u.valToPos(Math.min(Math.max(exemplar.value / unit, min), max), 'y');
    const spot = `${Math.round(x / 7)} ${Math.round(y / 7)}`;
    if (x < 0 || x > u.over.clientWidth || taken.has(spot)) continue;
    taken.add(spot);
    spots.push({ x, y, exemplar });
    const [cx, cy, r] = [u.bbox.left + x * px, u.bbox.top + y * px, 4.5 * px];
    ctx.beginPath();
    ctx.moveTo(cx, cy - r);
    ctx.lineTo(cx + r, cy);
    ctx.lineTo(cx, cy + r);
    ctx.lineTo(cx - r, cy);
    ctx.closePath();
    ctx.fillStyle = dark ? 'oklch(0.85 0.14 85)' : 'oklch(0.6 0.16 55)';
    ctx.strokeStyle = edge;
    ctx.fill();
    ctx.stroke();
  }
  ctx.restore();
  return spots;
}
