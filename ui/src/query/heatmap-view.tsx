// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useMemo, useState } from 'preact/hooks';
import type { RangeSeries } from '../types';
import { shortValue } from '../value';
import { Chart } from './chart';
import { heatColor, heatSources } from './heatmap';
import type { PlotOptions } from './plot';

/** Tracks which of the histograms in a result the heatmap shows. */
export function useHistogramChoice(result: RangeSeries[] | undefined) {
  const [id, choose] = useState('');
  const all = useMemo(() => heatSources(result ?? []), [result]);
  return { all, chosen: all.find((h) => h.id === id) ?? all.at(0), choose };
}

interface Props {
  histograms: ReturnType<typeof useHistogramChoice>; // Must not be empty.
  options: PlotOptions;
  onKeyDown: (e: KeyboardEvent) => void;
}

/** Shows the heatmap of one histogram, and a selector if the result has several. */
export function HeatmapView({ histograms, options, onKeyDown }: Props) {
  const { all, choose } = histograms;
  const chosen = histograms.chosen!;
  const heat = useMemo(() => chosen.heatmap(options.steps), [chosen]);
  return (
    <>
      {all.length > 1 && (
        <div class="controls">
          <select aria-label="Histogram" value={chosen.id} onChange={(e) => choose(e.currentTarget.value)}>
            {all.map((h) => (
              <option key={h.id} value={h.id}>
                {h.id}
              </option>
            ))}
          </select>
          <span class="dim">Showing 1 of {all.length} histograms. Use sum() to aggregate them.</span>
        </div>
      )}
      <Chart label="Heatmap" onKeyDown={onKeyDown} options={{ ...options, heat }} inputs={[heat]} />
      {heat.max > 0 && <ColorScale max={heat.max} dark={options.dark} />}
    </>
  );
}

const shares = Array.from({ length: 21 }, (_, i) => i / 20);

function ColorScale({ max, dark }: { max: number; dark: boolean }) {
  const colors = shares.map((share) => heatColor(share, dark));
  return (
    <div class="color-scale dim" role="img" aria-label={`Color scale from 0 to ${shortValue(max)} per bucket`}>
      <span>0</span>
      <i style={{ background: `linear-gradient(to right, ${colors.join(', ')})` }} />
      <span>{shortValue(max)} per bucket</span>
    </div>
  );
}
