// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import * as f from '../format';
import { useNow } from '../hooks';
import { Time } from '../components';
import type { ClusterNode } from '../types';

/** A period with one leader, or without a leader. Times are in Unix milliseconds. */
interface Period {
  leader: string; // Empty if there was no leader.
  term: number;
  from: number;
  to: number;
}

/** Returns the leadership periods as recorded by the node whose history goes back furthest. */
function periods(nodes: ClusterNode[], now: number): Period[] {
  const lists = nodes.map((n) => n.elections ?? []).filter((e) => e.length);
  const longest = lists.sort((a, b) => Date.parse(a[0].time) - Date.parse(b[0].time))[0] ?? [];
  return longest.map((e, i) => ({
    leader: e.leader,
    term: e.term,
    from: Date.parse(e.time),
    to: longest[i + 1] ? Date.parse(longest[i + 1].time) : now,
  }));
}

/** Shows the leadership history as a bar, and the latest changes as a list. until is the time of stale data. */
export function Timeline({ nodes, until }: { nodes: ClusterNode[]; until?: number }) {
  const now = Math.min(useNow(), until ?? Infinity);
  const all = periods(nodes, now);
  if (!all.length) return null;
  const start = all[0].from;
  const span = Math.max(now - start, 1);
  const elections = all.filter((r) => r.leader);
  const ids = nodes.map((n) => n.id);
  return (
    <section class="card timeline">
      <header>
        <h2>Leadership history</h2>
        <span class="dim">
          {f.plural(Math.max(elections.length - 1, 0), 'leader change')} in the last {f.age(span)}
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
        <ol class="elections">
          {all
            .toReversed()
            .slice(0, 8)
            .map((r) => (
              <li key={r.from}>
                <Time at={r.from} />
                <span>
                  {r.leader ? (
                    <>
                      <strong>{r.leader}</strong> elected leader <span class="dim">(term {r.term})</span>
                    </>
                  ) : (
                    <span class="warn-text">no leader</span>
                  )}
                </span>
                <span class="dim num">for {r.to - r.from < 60_000 ? f.took((r.to - r.from) / 1000) : f.age(r.to - r.from)}</span>
              </li>
            ))}
        </ol>
      </div>
    </section>
  );
}
