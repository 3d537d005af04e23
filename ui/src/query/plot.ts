// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Draws line graphs, heatmaps and exemplars with uPlot (https://github.com/leeoniya/uPlot).
import uPlot from 'uplot';
import 'uplot/dist/uPlot.min.css';
import * as f from '../format';
import type { Heatmap } from './heatmap';
import { color, text, type Line } from './lines';
import type { Labels } from '../types';

export interface Exemplar {
  time: number; // In Unix seconds.
  value: number;
  labels: Labels;
  series: Labels;
}

export interface PlotOptions {
  xs: number[]; // The time of each step, in Unix seconds.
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

/** Returns the cumulative values for a stacked graph. A missing value counts as 0. */
function stack(lines: Line[], length: number): number[][] {
  const sum = new Array<number>(length).fill(0);
  return lines.map((l) => l.ys.map((y, i) => (sum[i] += y ?? 0)));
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
  const axis: uPlot.Axis = { stroke: dim, grid: { stroke: line, width: 1 }, ticks: { show: false }, font: '12px system-ui, sans-serif', gap: 6 };
  const bounds = f.axisLabels(heat?.bounds ?? []);
  const bound = (row: number) => bounds[row] ?? '';
  const tip = document.createElement('div');
  tip.className = 'tip';
  tip.hidden = true;
  const ys = !lines.length ? [o.xs.map(() => null)] : o.stacked ? stack(lines, o.xs.length) : lines.map((l) => l.ys);
  let near: number | null = null;
  let spots: { x: number; y: number; exemplar: Exemplar }[] = [];
  // Highlighting one line redraws all of them, which is too slow for large graphs.
  const focusable = lines.length > 1 && lines.length * o.xs.length <= 50_000;

  const u: uPlot = new uPlot(
    {
      width: Math.max(parent.clientWidth, 100),
      height: o.height,
      legend: { show: false },
      tzDate: (s) => (o.local ? new Date(s * 1000) : uPlot.tzDate(new Date(s * 1000), 'Etc/UTC')),
      scales: {
        x: { time: true, range: () => [o.xs[0], o.xs.length > 1 ? o.xs[o.xs.length - 1] : o.xs[0] + 1] },
        y: heat
          ? { range: () => [0, Math.max(heat.bounds.length - 1, 1)] }
          : {
              range: (_u, min, max) => {
                if (min === null || max === null) return [0, 1];
                const [lo, hi] = uPlot.rangeNum(o.stacked ? Math.min(0, min) : min, max, 0.08, true);
                return [o.yMin ?? lo, hi];
              },
            },
      },
      axes: [
        { ...axis, values: ticks(o.local), space: 70, size: 40 },
        {
          ...axis,
          values: (_u, splits) => (heat ? splits.map(bound) : f.axisLabels(splits)),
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
        sync: { key: 'time', setSeries: false },
      },
      series: [
        {},
        ...(!lines.length ? [{ show: true, paths: () => null, points: { show: false } }] : []),
        ...lines.map((l): uPlot.Series => ({
          stroke: color(l.color, o.dark),
          width: lines.length > 50 ? 1 : 1.5,
          points: l.isolated.length ? { show: true, size: 5, filter: () => l.isolated, fill: color(l.color, o.dark) } : { show: false },
          fill: o.stacked ? color(l.color, o.dark, 0.35) : undefined,
        })),
      ],
      bands: o.stacked ? lines.slice(1).map((l, i) => ({ series: [i + 2, i + 1], fill: color(l.color, o.dark, 0.35) })) : undefined,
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
        draw: [(u) => (spots = drawExemplars(u, o.exemplars ?? [], o.dark, card))],
      },
    },
    [o.xs, ...ys] as uPlot.AlignedData,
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
    const time = row('', f.time(o.xs[idx] * 1000, o.local));
    if (heat) {
      const y = Math.floor(u.posToVal(top, 'y'));
      const cell = heat.cells.find((c) => c.x === idx && c.from <= y && y < c.to);
      if (!cell) return [];
      return [time, row(`from ${bound(cell.from)} to ${bound(cell.to)}`, f.short(cell.n))];
    }
    const l = near === null ? undefined : lines[near - 1];
    const y = l?.ys[idx];
    if (!l || y == null) return [];
    return [time, row(text(l.shown), String(+y.toPrecision(8)), color(l.color, o.dark))];
  }

  return {
    resize: (width) => width > 50 && width !== u.width && u.setSize({ width, height: o.height }),
    focus: (i) => focusable && u.setSeries(i === null ? null : i + 1, { focus: i !== null }),
    close: () => u.destroy(),
  };
}

function drawHeat(u: uPlot, h: Heatmap, o: PlotOptions) {
  const { ctx } = u;
  const w = Math.max(1, u.bbox.width / Math.max(o.xs.length - 1, 1));
  ctx.save();
  ctx.beginPath();
  ctx.rect(u.bbox.left, u.bbox.top, u.bbox.width, u.bbox.height);
  ctx.clip();
  for (const c of h.cells) {
    const share = Math.sqrt(c.n / (c.to - c.from || 1) / h.max);
    ctx.fillStyle = o.dark
      ? `oklch(${0.3 + 0.55 * share} ${0.05 + 0.1 * share} ${230 - 130 * share})`
      : `oklch(${0.93 - 0.55 * share} ${0.04 + 0.1 * share} ${215 + 60 * share})`;
    const x = u.valToPos(o.xs[c.x], 'x', true);
    const top = u.valToPos(c.to, 'y', true);
    ctx.fillRect(Math.floor(x - w / 2), Math.floor(top), Math.ceil(w), Math.ceil(u.valToPos(c.from, 'y', true) - top));
  }
  ctx.restore();
}

/**
 * Draws the exemplars and returns their positions. Values outside the Y range are clamped to the
 * edge, and only one of several overlapping exemplars is drawn.
 */
function drawExemplars(u: uPlot, all: Exemplar[], dark: boolean, edge: string) {
  const taken = new Set<string>();
  const spots: { x: number; y: number; exemplar: Exemplar }[] = [];
  const { ctx } = u;
  const px = devicePixelRatio;
  const [min, max] = [u.scales.y.min ?? 0, u.scales.y.max ?? 1];
  ctx.save();
  ctx.lineWidth = px;
  for (const exemplar of all) {
    const x = u.valToPos(exemplar.time, 'x');
    const y = u.valToPos(Math.min(Math.max(exemplar.value, min), max), 'y');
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
