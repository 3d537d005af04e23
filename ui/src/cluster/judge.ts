// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { bytes, count, plural } from '../format';
import type { Tone } from '../parts';
import type { Cluster, ClusterNode } from '../types';

/** What is the matter, in one sentence, and the next step. */
export interface Finding {
  tone: Tone;
  text: string;
  next?: string;
}

const names = (nodes: { id: string }[]) => {
  const ids = nodes.map((n) => n.id);
  return ids.length < 2 ? ids.join() : `${ids.slice(0, -1).join(', ')} and ${ids.at(-1)}`;
};
const verb = (nodes: unknown[], one: string, many: string) => (nodes.length === 1 ? one : many);

/** Entries that a follower may be behind before it counts as slow. A busy node is a few hundred behind at times. */
const slow = 5000;

/** The tone of one node, for its dot. */
export function tone(n: ClusterNode): Tone {
  if (n.role === 'unreachable' || n.err || n.damaged || n.disk === 'critical') return 'bad';
  if (n.catch_up || n.recovering || n.disk || Math.abs(n.clock_offset_seconds) > 10 || !n.voter || n.lag > slow || n.settings_differences?.length) return 'warn';
  return 'ok';
}

/** All that is wrong, the worst first; when nothing is, one finding says so. */
export function judge(c: Cluster): Finding[] {
  const out: Finding[] = [];
  const add = (tone: Tone, text: string, next?: string) => out.push({ tone, text, next });
  const away = c.nodes.filter((n) => n.role === 'unreachable');
  const missing = Math.floor(c.voters / 2) + 1 - c.reachable_voters; // for a majority

  if (c.voters && away.length && missing > 0) {
    add(
      'bad',
      `${names(away)} ${verb(away, 'does', 'do')} not answer, so there is no majority: writes are refused and no rule is evaluated.`,
      `Start ${missing === 1 && away.length > 1 ? 'one of them' : 'what is down'} again, with its data directory. If that is lost for good, stop a node that is left and run deucalion recover on it.`,
    );
  } else if (!c.leader) {
    add('bad', 'There is no leader: writes wait and no rule is evaluated.', c.voters ? 'An election takes about 2 s. If it lasts, see whether the nodes reach each other.' : 'The cluster has not formed yet. See whether all first nodes run and name each other in --cluster.peer.');
  } else if (away.length) {
    add(
      'warn',
      `${names(away)} ${verb(away, 'does', 'do')} not answer. Reads, writes and alerts go on${c.failure_tolerance > 0 ? '' : ', but one more failure would stop them'}.`,
      `Start ${verb(away, 'it', 'them')} again. If a node is gone for ever, start a new one, then remove the old one.`,
    );
  }
  for (const n of c.nodes) {
    if (n.role === 'unreachable') continue;
    if (n.err) add('bad', `${n.id} has stopped applying the log: ${n.err}`, 'Keep a copy of its data directory, empty it, and let the node join again.');
    if (n.damaged) add('bad', `Data on the disk of ${n.id} are damaged: ${n.damaged}`, 'Look at the disk. The node repairs itself from the others at its next start.');
    if (n.disk) add(n.disk === 'critical' ? 'bad' : 'warn', `The disk of ${n.id} is nearly full.`, 'Make room. The node goes on by itself.');
    if (Math.abs(n.clock_offset_seconds) > 10) {
      add('bad', `The clock of ${n.id} is ${Math.abs(n.clock_offset_seconds).toFixed(0)} s ${n.clock_offset_seconds > 0 ? 'ahead' : 'behind'}.`, 'Set it right and run NTP.');
    }
    if (n.settings_differences?.length) {
      const settings = n.settings_differences.map((d) => ({ id: d.setting }));
      add('warn', `${n.id} differs from the cluster-wide settings in ${names(settings)}.`, 'Settings follow a majority of the voters. Configure all nodes alike, then reload or restart them.');
    }
    if (n.catch_up) {
      const { fetch_bytes: all, fetched_bytes: got } = n.catch_up;
      add('info', `${n.id} fetches what it has missed${all ? `: ${bytes(got)} of ${bytes(all)}` : ''}.`, n.catch_up.err ? `Its last attempt failed: ${n.catch_up.err}` : 'Nothing is to be done.');
    } else if (n.recovering) add('warn', `${n.id} has no vote yet: ${n.recovering}`, 'It gets one when it has caught up.');
    else if (n.lag > slow) add('warn', `${n.id} is ${count(n.lag)} log entries behind.`, 'If that number grows, its disk or processor is too slow.');
  }
  if (c.nodes.some((n) => n.digest?.result === 'mismatch')) {
    const other = c.nodes.filter((n) => n.digest?.differing);
    add('bad', `The data of ${names(other) || 'some nodes'} differ from the others'.`, 'Keep a copy of that data directory and report it. Then empty it and let the node join again.');
  }
  const held = new Map(c.nodes.flatMap((n) => n.held_back ?? []).map((w) => [w.kind + w.name, w]));
  for (const w of held.values()) {
    add(
      'bad',
      `A ${w.kind} is held back, because ${names(w.nodes.map((id) => ({ id })))} ended in the midst of it: ${w.name}`,
      `The last lines of their logs may say why. One node tries it again at ${new Date(w.until).toLocaleTimeString()}.`,
    );
  }
  const history = c.nodes.find((n) => n.role === 'leader')?.history;
  if (history?.missing) {
    add('bad', 'Blocks are missing in the object storage: queries that need them fail.', 'The page Storage says which. Find out what deletes them, and bring them back from a copy.');
  }
  if (history?.err) add('warn', `The object storage cannot be brought up to date: ${history.err}`, 'It is tried again all the time. Queries of what the nodes do not keep may fail meanwhile.');
  if (history?.awaiting_adoption) {
    add('warn', `Deletes or retention wait for the adoption of ${plural(history.awaiting_adoption, 'block')} in the object storage.`, 'Run deucalion bucket adopt if these blocks belong to this cluster.');
  }
  const { used = 0, limit, limited_by, short, top } = c.series ?? {};
  const growing = top?.length ? ` Most belong to ${top[0].metric}${top[0].label ? `, by the label ${top[0].label}` : ''}.` : '';
  if (short) {
    add('bad', `${short} is short of memory: new series are refused.`, `Known series go on.${growing}`);
  } else if (limit && used >= 0.8 * limit) {
    add(
      used >= limit ? 'bad' : 'warn',
      `${count(used)} of at most ${count(limit)} series are there${used >= limit ? ': new ones are refused' : ''}.`,
      `${growing} Delete what is not needed, or give ${limited_by || 'the nodes'} more memory.`.trim(),
    );
  }
  const alive = c.nodes.filter((n) => n.role !== 'unreachable');
  if (new Set(alive.map((n) => n.config_hash).filter(Boolean)).size > 1) {
    add('warn', 'The nodes do not have the same configuration.', 'Give all nodes the same files, and reload them.');
  }
  if (new Set(alive.map((n) => n.version)).size > 1) add('info', 'The nodes run different versions.', 'Finish the upgrade: one node at a time.');
  if (!out.length) {
    if (c.nodes.length === 1) add('ok', 'This node is well. It is alone, so nothing takes over when it fails.', 'Start two more nodes with --cluster.peer to survive a failure.');
    else add('ok', `All ${c.nodes.length} nodes are well. ${c.leader} leads.`);
  }
  const rank: Tone[] = ['bad', 'warn', 'info', 'ok'];
  return out.sort((a, b) => rank.indexOf(a.tone) - rank.indexOf(b.tone));
}
