// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useEffect, useRef } from 'preact/hooks';
import { Loading } from '../components';
import { LoadError, useLazy } from '../lazy';
import type { Plot, PlotOptions } from './plot';

interface Props {
  label: string;
  options: PlotOptions;
  inputs: unknown[]; // The chart is redrawn when one of these values changes.
  chart?: { current: Plot | null };
  onKeyDown: (e: KeyboardEvent) => void;
}

const loadPlot = () => import('./plot');

/** Shows a plot, and keeps it as wide as the page. */
export function Chart({ label, options, inputs, chart, onKeyDown }: Props) {
  const box = useRef<HTMLDivElement>(null);
  const { module: lib, failed } = useLazy(loadPlot);
  const latest = useRef(options);
  latest.current = options;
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
  }, [lib, options.steps, options.local, options.dark, ...inputs]);
  if (failed) return <LoadError subject="the chart" />;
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
