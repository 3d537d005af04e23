// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import type { ClusterNode } from '../types';

/** A period with one leader, or without a leader. Times are in Unix milliseconds. */
export interface Period {
  leader: string; // Empty if there was no leader.
  term: number;
  from: number;
  to: number;
}

/** The leader that a node has followed last. */
interface Belief {
  leader: string;
  term: number;
}

const nobody: Belief = { leader: '', term: 0 };

/**
 * Returns the leader that a majority follows. A frozen node goes on believing in its leader, so one
 * node's word counts only if no other has a record of that time.
 */
function effectiveLeader(beliefs: Belief[], voters: number): Belief {
  const needed = Math.min(Math.floor(voters / 2) + 1, beliefs.length);
  const support = (b: Belief) => beliefs.filter((other) => other.leader === b.leader && other.term === b.term).length;
  return beliefs.find((b) => b.leader && support(b) >= needed) ?? nobody;
}

/** Merges the histories of all voters into periods, oldest first. The last one ends now. */
export function periods(nodes: ClusterNode[], now: number): Period[] {
  const voters = nodes.filter((n) => n.voter);
  const records = voters.flatMap((n) => (n.elections ?? []).map((e) => ({ ...e, node: n.id, at: Date.parse(e.time) })));
  const beliefs = new Map<string, Belief>();
  const all: Period[] = [];
  for (const record of records.sort((a, b) => a.at - b.at)) {
    beliefs.set(record.node, record);
    const { leader, term } = effectiveLeader([...beliefs.values()], voters.length);
    const last = all.at(-1);
    if (last?.leader === leader && last.term === term) continue;
    if (last) last.to = record.at;
    all.push({ leader, term, from: record.at, to: Math.max(now, record.at) });
  }
  return all;
}

/** Counts how often the leadership has passed to another node. A re-election is no change. */
export function leaderChanges(all: Period[]): number {
  const leaders = all.map((period) => period.leader).filter(Boolean);
  return leaders.filter((leader, i) => i > 0 && leader !== leaders[i - 1]).length;
}
