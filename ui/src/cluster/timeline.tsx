// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import * as f from '../format';
import { useNow } from '../hooks';
import { Time } from '../components';
import { Expandable } from '../truncated';
import type { ClusterNode } from '../types';
import { leaderChanges, periods } from './leadership';

/** Shows the leadership history as a bar, and the latest changes as a list. until is the time of stale data. */
export function Timeline({ nodes, until }: { nodes: ClusterNode[]; until?: number }) {
  const now = Math.min(useNow(), until ?? Infinity);
  const all = periods(nodes, now);
  if (!all.length) return null;
  const start = all[0].from;
  const span = Math.max(now - start, 1);
  const ids = nodes.map((n) => n.id);
  return (
    <section class="card timeline">
      <header>
        <h2>Leadership history</h2>
        <span class="dim">
          {f.plural(leaderChanges(all), 'leader change')} in the last {f.age(span)}
        </span>
      </header>
      <div class="body">
        <div class="lanes" aria-hidden="true">
          {all.map((r, i) => (
            <span
              key={i}
              class={r.leader ? `period n${ids.indexOf(r.leader) % 5}` : 'period none'}
              style={{ left: `${((r.from - start) / span) * 100}%`, width: `${((r.to - r.from) / span) * 100}%` }}
              title={`${r.leader || 'No leader'}, ${f.age(r.to - r.from)}`}
            >
              {(r.to - r.from) / span > 0.05 && r.leader}
            </span>
          ))}
        </div>
        <Expandable items={all.toReversed()} limit={8} noun="periods">
          {(shown) => (
            <ol class="elections">
              {shown.map((r, i) => (
                <li key={i}>
                  <Time at={r.from} />
                  <span>
                    {r.leader ? (
                      <>
                        <strong>{r.leader}</strong> {all.find((first) => first.term === r.term) === r ? 'elected leader' : 'leads again'} <span class="dim">(term {r.term})</span>
                      </>
                    ) : (
                      <span class="warn-text">no leader</span>
                    )}
                  </span>
                  <span class="dim num">for {r.to - r.from < 60_000 ? f.took((r.to - r.from) / 1000) : f.age(r.to - r.from)}</span>
                </li>
              ))}
            </ol>
          )}
        </Expandable>
      </div>
    </section>
  );
}
