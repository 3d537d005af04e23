// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The state of the query panels and its encoding in the URL. The parameters are the same as
// Prometheus's, so bookmarks and links from alerts and Grafana work.
import { duration, time } from '../format';
import { LinkReader } from '../link';

export type Tab = 'table' | 'graph' | 'explain';
export type Display = 'lines' | 'stacked' | 'heatmap';
export type Density = 'low' | 'medium' | 'high';

/** The settings of a graph. */
export interface View {
  range: number; // In milliseconds.
  end: number | null; // In Unix milliseconds. null means now.
  density: Density;
  step: number | null; // In milliseconds. Overrides density if set.
  display: Display;
  yMin: number | null;
  exemplars: boolean;
}

export interface Panel extends View {
  expr: string;
  tab: Tab;
  tree: boolean; // Whether to show the tree view above the tabs.
  linkProblems?: string[]; // The invalid values in the URL. They are not encoded again.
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

export function decodeView(link: LinkReader): View {
  // Prometheus 2 writes step_input in seconds, and Grafana as a duration. res_type overrides it.
  const resolution = link.text('res_type');
  const step = resolution === 'auto' ? undefined : link.duration(resolution ? 'res_step' : 'step_input');
  const defaultDisplay = link.text('stacked') === '1' ? 'stacked' : emptyPanel.display; // Used by Prometheus 2.
  return {
    range: link.duration('range_input') ?? emptyPanel.range,
    end: link.time(link.text('moment_input') ? 'moment_input' : 'end_input') ?? null,
    density: link.choice('res_density', ['low', 'medium', 'high']) ?? emptyPanel.density,
    step: step ?? null,
    display: link.choice('display_mode', ['lines', 'stacked', 'heatmap']) ?? defaultDisplay,
    yMin: link.number('y_axis_min') ?? null,
    exemplars: link.text('show_exemplars') === '1',
  };
}

/** Returns the URL parameters of a view. Those that the view does not use are empty. */
export function encodeView(v: View): Record<string, string> {
  const end = v.end === null ? '' : time(v.end, false);
  return {
    end_input: end,
    moment_input: end,
    range_input: duration(v.range),
    res_type: v.step ? 'custom' : 'auto',
    res_step: v.step ? String(v.step / 1000) : '',
    res_density: v.step ? '' : v.density,
    display_mode: v.display,
    y_axis_min: String(v.yMin ?? ''),
    show_exemplars: v.exemplars ? '1' : '0',
  };
}

// Prometheus 2 numbers the tabs.
const numberedTabs = new Map<string, Tab>([['0', 'graph'], ['1', 'table']]);

export function decode(query: URLSearchParams): Panel[] {
  const panels: Panel[] = [];
  for (let i = 0; query.has(`g${i}.expr`); i++) {
    const link = new LinkReader(query, `g${i}.`);
    panels.push({
      expr: link.text('expr'),
      tab: numberedTabs.get(link.text('tab')) ?? link.choice('tab', ['table', 'graph', 'explain']) ?? emptyPanel.tab,
      tree: link.text('show_tree') === '1',
      ...decodeView(link),
      linkProblems: link.problems,
    });
  }
  return panels.length ? panels : [emptyPanel];
}

export function encode(panels: Panel[]): URLSearchParams {
  const query = new URLSearchParams();
  panels.forEach((p, i) => {
    query.set(`g${i}.expr`, p.expr);
    const settings = { show_tree: p.tree ? '1' : '0', tab: p.tab, ...encodeView(p) };
    for (const [name, value] of Object.entries(settings)) {
      if (value) query.set(`g${i}.${name}`, value);
    }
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
