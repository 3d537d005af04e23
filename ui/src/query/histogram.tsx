// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useState } from 'preact/hooks';
import * as f from '../format';
import { SegmentedControl } from '../components';
import type { Histogram } from '../types';

const brackets = [['(', ']'], ['[', ')'], ['(', ')'], ['[', ']']];

/** Shows a native histogram: its count and sum, a bar chart, and an expandable table of buckets. */
export function HistogramChart({ histogram: h }: { histogram: Histogram }) {
  const [widths, setWidths] = useState<'equal' | 'true'>('equal');
  const buckets = (h.buckets ?? []).map(([edge, lower, upper, n]) => {
    const [lo, hi] = [Number(lower), Number(upper)];
    return { lo, hi, n: Number(n), text: `${brackets[edge][0]}${f.short(lo)}, ${f.short(hi)}${brackets[edge][1]}` };
  });
  const total = Number(h.count);
  const facts = (
    <span class="row sums">
      <span>
        <span class="dim">count</span> {f.short(total)}
      </span>
      <span>
        <span class="dim">sum</span> {f.short(Number(h.sum))}
      </span>
      {total > 0 && (
        <span>
          <span class="dim">mean</span> {f.short(Number(h.sum) / total)}
        </span>
      )}
    </span>
  );
  if (!buckets.length) return facts;
  // With equal widths, the height of a bar is the bucket's count. On a linear scale, it is the
  // density: the count divided by the bucket's width.
  const from = buckets[0].lo;
  const span = buckets.at(-1)!.hi - from;
  const height = (b: (typeof buckets)[0]) => (widths === 'equal' ? b.n : b.n / (b.hi - b.lo || 1));
  const top = Math.max(...buckets.map(height));
  return (
    <div class="histogram">
      {facts}
      <svg viewBox="0 0 1000 100" preserveAspectRatio="none" role="img" aria-label={`${buckets.length} buckets from ${f.short(from)} to ${f.short(buckets.at(-1)!.hi)}`}>
        {buckets.map((b, i) => {
          const x = widths === 'equal' ? (i * 1000) / buckets.length : ((b.lo - from) / span) * 1000;
          const w = widths === 'equal' ? 1000 / buckets.length : ((b.hi - b.lo) / span) * 1000;
          const y = top ? (height(b) / top) * 96 : 0;
          return (
            <rect key={i} x={x} y={100 - y} width={Math.max(w - (w > 8 ? 2 : 0), 1)} height={y}>
              <title>{`${b.text}: ${f.short(b.n)}`}</title>
            </rect>
          );
        })}
      </svg>
      <div class="axis dim">
        <span>{f.short(from)}</span>
        <SegmentedControl
          label="X axis scale"
          value={widths}
          onChange={setWidths}
          options={[
            { value: 'equal', text: 'Equal widths' },
            { value: 'true', text: 'Linear' },
          ]}
        />
        <span>{f.short(buckets.at(-1)!.hi)}</span>
      </div>
      <details>
        <summary>{f.plural(buckets.length, 'bucket')}</summary>
        <table class="plain">
          <tbody>
            {buckets.map((b) => (
              <tr key={b.text}>
                <td class="mono">{b.text}</td>
                <td class="right">{f.short(b.n)}</td>
              </tr>
            ))}
          </tbody>
        </table>
      </details>
    </div>
  );
}
