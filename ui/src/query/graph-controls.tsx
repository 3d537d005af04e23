// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The controls above a graph. A control is absent where it would have no effect.
import { SegmentedControl } from '../components';
import type { RangeSeries } from '../types';
import { isClassic } from './heatmap';
import { rangeStep, type Density, type Display } from './panels';
import type { TabProps } from './table';
import { RangeInput, StepInput, TimeInput } from './time';

/** How a result is drawn. A result with both floats and native histograms has both charts. */
export interface Layout {
  heatmap: boolean;
  lines: boolean;
  displays: Display[]; // The display modes that make a difference.
  display: Display; // The mode in effect.
}

export function layoutOf(series: RangeSeries[], wanted: Display): Layout {
  const hasNative = series.some((s) => s.histograms);
  if (hasNative && !series.some((s) => s.values)) return { heatmap: true, lines: false, displays: [], display: 'heatmap' };
  const hasBuckets = !hasNative && isClassic(series);
  const displays: Display[] = hasBuckets ? ['lines', 'stacked', 'heatmap'] : ['lines', 'stacked'];
  const display = displays.includes(wanted) ? wanted : 'lines';
  return { heatmap: hasNative || display === 'heatmap', lines: display !== 'heatmap', displays, display };
}

const displayNames: Record<Display, string> = { lines: 'Unstacked', stacked: 'Stacked', heatmap: 'Heatmap' };

export function GraphControls({ panel, layout, onChange }: Omit<TabProps, 'runCount'> & { layout: Layout }) {
  return (
    <div class="controls">
      <RangeInput value={panel.range} onChange={(range) => onChange({ range })} />
      <TimeInput label="End time" value={panel.end} step={panel.range / 2} onChange={(end) => onChange({ end })} />
      <select
        aria-label="Resolution"
        value={panel.step ? 'custom' : panel.density}
        onChange={(e) => {
          const v = e.currentTarget.value;
          onChange(v === 'custom' ? { step: rangeStep(panel) } : { density: v as Density, step: null });
        }}
      >
        <option value="low">Low res.</option>
        <option value="medium">Medium res.</option>
        <option value="high">High res.</option>
        <option value="custom">Custom…</option>
      </select>
      {panel.step && <StepInput value={panel.step} onChange={(step) => onChange({ step })} />}
      {panel.step && panel.step > panel.range && <span class="warn-text">The step is longer than the range.</span>}
      {layout.displays.length > 0 && (
        <SegmentedControl<Display>
          label="Display mode"
          value={layout.display}
          onChange={(display) => onChange({ display })}
          options={layout.displays.map((value) => ({ value, text: displayNames[value] }))}
        />
      )}
      {/* A stacked graph always starts at 0. */}
      {layout.display === 'lines' && (
        <label class="check">
          <input type="checkbox" checked={panel.yMin === 0} onChange={(e) => onChange({ yMin: e.currentTarget.checked ? 0 : null })} />
          Start Y axis at 0
        </label>
      )}
      {layout.lines && (
        <label class="check">
          <input type="checkbox" checked={panel.exemplars} onChange={(e) => onChange({ exemplars: e.currentTarget.checked })} />
          Show exemplars
        </label>
      )}
    </div>
  );
}
