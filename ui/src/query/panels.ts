// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The state of the query panels and its encoding in the URL. The parameters are the same as
// Prometheus's, so bookmarks and links from alerts and Grafana work.
import { duration, parseDuration, time } from '../format';
import { parseTime } from '../parse-time';

export type Tab = 'table' | 'graph' | 'explain';
export type Display = 'lines' | 'stacked' | 'heatmap';
export type Density = 'low' | 'medium' | 'high';

export interface Panel {
  expr: string;
  tab: Tab;
  tree: boolean; // Whether to show the tree view above the tabs.
  range: number; // In milliseconds.
  end: number | null; // In Unix milliseconds. null means now.
  endError?: string; // Why the URL's end time is invalid. It is not encoded again.
  density: Density;
  step: number | null; // In milliseconds. Overrides density if set.
  display: Display;
  yMin: number | null;
  exemplars: boolean;
}

export const emptyPanel: Panel = {
  expr: '',
  tab: 'table',
  tree: false,
  range: 3600_000,
  end: null,
  density: 'medium',
  step: null,
  display: 'lines',
  yMin: null,
  exemplars: false,
};

// Prometheus 2 numbers the tabs.
const tabs = new Map<string, Tab>([['0', 'graph'], ['1', 'table'], ['graph', 'graph'], ['table', 'table'], ['explain', 'explain']]);

export function decode(query: URLSearchParams): Panel[] {
  const panels: Panel[] = [];
  for (let i = 0; query.has(`g${i}.expr`); i++) {
    const get = (name: string) => query.get(`g${i}.${name}`) ?? '';
    const p = { ...emptyPanel, expr: get('expr') };
    p.tab = tabs.get(get('tab')) ?? p.tab;
    p.tree = get('show_tree') === '1';
    p.range = parseDuration(get('range_input')) ?? p.range;
    const endText = get('moment_input') || get('end_input');
    const end = parseTime(endText, false);
    p.end = end.ms ?? null;
    if (endText && end.error) p.endError = `"${endText}" ${end.error}.`;
    if (get('stacked') === '1') p.display = 'stacked'; // Used by Prometheus 2.
    const display = get('display_mode');
    if (display === 'lines' || display === 'stacked' || display === 'heatmap') p.display = display;
    const density = get('res_density');
    if (density === 'low' || density === 'medium' || density === 'high') p.density = density;
    // Prometheus 2 writes step_input in seconds, and Grafana as a duration. res_type overrides it.
    const step = get('res_type') ? get('res_step') : get('step_input');
    if (get('res_type') !== 'auto') p.step = parseDuration(step) ?? null;
    const yMin = parseFloat(get('y_axis_min'));
    if (!isNaN(yMin)) p.yMin = yMin;
    p.exemplars = get('show_exemplars') === '1';
    panels.push(p);
  }
  return panels.length ? panels : [emptyPanel];
}

export function encode(panels: Panel[]): URLSearchParams {
  const query = new URLSearchParams();
  panels.forEach((p, i) => {
    const set = (name: string, value: string) => query.set(`g${i}.${name}`, value);
    set('expr', p.expr);
    set('show_tree', p.tree ? '1' : '0');
    set('tab', p.tab);
    if (p.end !== null) {
      set('end_input', time(p.end, false));
      set('moment_input', time(p.end, false));
    }
    set('range_input', duration(p.range));
    if (p.step) {
      set('res_type', 'custom');
      set('res_step', String(p.step / 1000));
    } else {
      set('res_type', 'auto');
      set('res_density', p.density);
    }
    set('display_mode', p.display);
    if (p.yMin !== null) set('y_axis_min', String(p.yMin));
    set('show_exemplars', p.exemplars ? '1' : '0');
  });
  return query;
}

/** Returns the URL parameters that open one expression on the Query page. */
export const queryFor = (expr: string, change: Partial<Panel> = {}) => encode([{ ...emptyPanel, expr, ...change }]);

/** Returns the step of the panel's range query, in milliseconds. */
export function rangeStep(p: Panel): number {
  if (p.step) return p.step;
  const points = { low: 100, medium: 250, high: 750 }[p.density];
  return Math.max(1000, Math.ceil(p.range / points / 1000) * 1000);
}
