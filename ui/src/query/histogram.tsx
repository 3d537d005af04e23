// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useState } from 'preact/hooks';
import * as f from '../format';
import { SegmentedControl } from '../components';
import type { Histogram } from '../types';
import { bucketInterval, exactValue, parseBuckets, parseValue, shortValue, type ParsedBucket } from '../value';

const chartWidth = 1000;

/** The bar of a bucket. x and width are parts of chartWidth, and height is in any unit. */
interface Bar {
  x: number;
  width: number;
  height: number;
}

const magnitude = (b: ParsedBucket) => (isFinite(b.count) ? Math.abs(b.count) : 0);

/** Lays out bars of equal width, whose heights are the counts. */
function equalBars(buckets: ParsedBucket[]): Bar[] {
  const width = chartWidth / buckets.length;
  return buckets.map((b, i) => ({ x: i * width, width, height: magnitude(b) }));
}

/** Lays out bars on a linear axis, so that their areas are the counts. */
function linearBars(buckets: ParsedBucket[]): Bar[] {
  const finite = buckets.flatMap((b) => [b.lower, b.upper]).filter(isFinite);
  const span = finite.at(-1)! - finite[0];
  if (!span || !isFinite(span)) return equalBars(buckets);
  // A bucket with an infinite boundary gets a margin beside the axis.
  const margin = chartWidth / 10;
  const left = isFinite(buckets[0].lower) ? 0 : margin;
  const right = isFinite(buckets.at(-1)!.upper) ? chartWidth : chartWidth - margin;
  const position = (v: number) => Math.min(Math.max(left + ((v - finite[0]) / span) * (right - left), 0), chartWidth);
  return buckets.map((b) => {
    // Without a minimum width, the zero bucket would be invisible, and so tall that all others are.
    const width = Math.max(position(b.upper) - position(b.lower), 4);
    return { x: Math.min(position(b.lower), chartWidth - width), width, height: magnitude(b) / width };
  });
}

/** Shows a native histogram: its count and sum, a bar chart, and an expandable table of buckets. */
export function HistogramChart({ histogram: h }: { histogram: Histogram }) {
  const [scale, setScale] = useState<'equal' | 'linear'>('equal');
  const buckets = parseBuckets(h);
  const count = parseValue(h.count);
  const mean = parseValue(h.sum) / count;
  const facts = (
    <span class="row sums">
      <span>
        <span class="dim">count</span> {h.count}
      </span>
      <span>
        <span class="dim">sum</span> {h.sum}
      </span>
      {count > 0 && (
        <span title={exactValue(mean)}>
          <span class="dim">mean</span> {shortValue(mean)}
        </span>
      )}
    </span>
  );
  if (!buckets.length) return facts;
  const bars = scale === 'equal' ? equalBars(buckets) : linearBars(buckets);
  const tallest = Math.max(...bars.map((bar) => bar.height));
  const from = shortValue(buckets[0].lower);
  const to = shortValue(buckets.at(-1)!.upper);
  return (
    <div class="histogram">
      {facts}
      <svg viewBox={`0 0 ${chartWidth} 100`} preserveAspectRatio="none" role="img" aria-label={`${f.plural(buckets.length, 'bucket')} from ${from} to ${to}`}>
        {bars.map(({ x, width, height }, i) => {
          const y = tallest ? (height / tallest) * 96 : 0;
          return (
            <rect key={i} class={buckets[i].count < 0 ? 'negative' : undefined} x={x} y={100 - y} width={Math.max(width - (width > 8 ? 2 : 0), 1)} height={y}>
              <title>{`${bucketInterval(buckets[i])}: ${exactValue(buckets[i].count)}`}</title>
            </rect>
          );
        })}
      </svg>
      <div class="axis dim">
        <span>{from}</span>
        <SegmentedControl
          label="X axis scale"
          value={scale}
          onChange={setScale}
          options={[
            { value: 'equal', text: 'Equal widths' },
            { value: 'linear', text: 'Linear' },
          ]}
        />
        <span>{to}</span>
      </div>
      <details>
        <summary>{f.plural(buckets.length, 'bucket')}</summary>
        <table class="plain">
          <tbody>
            {buckets.map((b, i) => (
              <tr key={i}>
                <td class="mono">{bucketInterval(b)}</td>
                <td class="right">{exactValue(b.count)}</td>
              </tr>
            ))}
          </tbody>
        </table>
      </details>
    </div>
  );
}
