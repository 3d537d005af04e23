// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { bytes, count, plural } from '../format';
import type { Tone } from '../components';
import type { Cluster, ClusterNode } from '../types';
import { differingSections, inheritanceAdvice, rolloutOf } from './differences';

/** One result of the health check. */
export interface Finding {
  tone: Tone;
  text: string; // The problem and its impact.
  remedy?: string; // The next step for the operator.
}

/** Formats node IDs as "a, b and c". */
const names = (nodes: { id: string }[]) => {
  const ids = nodes.map((n) => n.id);
  return ids.length < 2 ? ids.join() : `${ids.slice(0, -1).join(', ')} and ${ids.at(-1)}`;
};
const verb = (nodes: unknown[], one: string, many: string) => (nodes.length === 1 ? one : many);

/**
 * The lag, in log entries, above which a follower is reported as slow. A busy node is sometimes a
 * few hundred entries behind.
 */
const maxLag = 5000;

/** The remedy for a node whose local state cannot be trusted. */
const rejoin = "If a quorum of the others is intact, move the node's data directory aside and restart the node.";

/** Returns the health of one node, which sets the color of its status dot. */
export function nodeTone(c: Cluster, n: ClusterNode): Tone {
  if (n.role === 'unreachable' || n.err || n.damaged || n.disk === 'critical' || n.island?.since) return 'bad';
  if (n.catch_up || n.recovering || n.disk || !n.voter || n.settings_differences?.length) return 'warn';
  if (Math.abs(n.clock_offset_seconds) > 10 || n.lag > maxLag || n.degraded?.length) return 'warn';
  if (differingSections(c, n).length || rolloutOf(c, n)?.state === 'reload_failed') return 'warn';
  return 'ok';
}

/**
 * Returns the problems of the cluster, most severe first. For a healthy cluster it returns a single
 * finding that says so, so the result is never empty.
 */
export function checkHealth(c: Cluster): Finding[] {
  const out: Finding[] = [];
  const add = (tone: Tone, text: string, remedy?: string) => out.push({ tone, text, remedy });
  const down = c.nodes.filter((n) => n.role === 'unreachable');
  // Voters needed to restore quorum.
  const missing = Math.floor(c.voters / 2) + 1 - c.reachable_voters;

  if (c.voters && down.length && missing > 0) {
    add(
      'bad',
      `No quorum: ${names(down)} ${verb(down, 'is', 'are')} unreachable. Writes are rejected.`,
      `Restart ${missing === 1 && down.length > 1 ? 'at least one of them' : names(down)} with the existing data directory. ` +
        'If that data is permanently lost, stop a surviving node and run "deucalion recover" on it. ' +
        'Until then, the surviving nodes scrape and alert on their own (island mode), unless --cluster.island-after is 0.',
    );
  } else if (!c.leader) {
    add(
      'bad',
      'No leader: writes and rule evaluation are paused.',
      c.voters
        ? 'An election takes a few seconds at most. If this persists, check the network between the nodes.'
        : 'The cluster has not bootstrapped yet. Check that all initial nodes are running and list each other in --cluster.peer.',
    );
  } else if (down.length) {
    add(
      'warn',
      `${names(down)} ${verb(down, 'is', 'are')} unreachable. ` +
        `The cluster still has quorum${c.failure_tolerance > 0 ? '' : ', but cannot tolerate another failure'}.`,
      `Reads, writes and alerting continue. Restart ${names(down)}. ` +
        'To replace a node that is permanently lost, add the new node first, then remove the old one.',
    );
  }
  for (const n of c.nodes) {
    if (n.role === 'unreachable') continue;
    if (n.err) {
      add('bad', `${n.id} has stopped applying the Raft log: ${n.err}`, rejoin);
    }
    if (n.damaged) {
      add(
        'bad',
        `Data corruption on ${n.id}: ${n.damaged}`,
        'Check the disk. The node repairs itself from its peers when it is restarted.',
      );
    }
    if (n.disk) {
      add(
        n.disk === 'critical' ? 'bad' : 'warn',
        `Free disk space on ${n.id} is ${n.disk}.`,
        'Free up space or grow the volume. The node recovers automatically.',
      );
    }
    if (Math.abs(n.clock_offset_seconds) > 10) {
      const offset = `${Math.abs(n.clock_offset_seconds).toFixed(0)}s ${n.clock_offset_seconds > 0 ? 'ahead of' : 'behind'}`;
      add('bad', `The clock of ${n.id} is ${offset} the other nodes.`, 'Synchronize the clock with NTP.');
    }
    if (n.island?.since) {
      add(
        'bad',
        `${n.id} is in island mode: it scrapes and alerts on its own.`,
        'It rejoins the cluster automatically when it reaches a quorum that has enough disk space.',
      );
    }
    if (n.degraded?.some((d) => d.reason === 'other_cluster')) {
      add(
        'bad',
        `A peer of ${n.id} belongs to another cluster.`,
        `Each cluster stores only the samples that are sent to it. See the details for ${n.id} below.`,
      );
    }
    // Disk space, the clock and other clusters have their own findings above.
    const reasons = (n.degraded ?? [])
      .filter((d) => d.reason !== 'other_cluster')
      .map((d) => ({ id: d.reason }))
      .filter(({ id }) => !(id === 'disk_space' && n.disk) && !(id === 'clock' && Math.abs(n.clock_offset_seconds) > 10));
    if (reasons.length) {
      add(
        'warn',
        `${n.id} is degraded: ${names(reasons)}.`,
        `Other nodes take over the affected work if they can. See the details for ${n.id} below.`,
      );
    }
    if (n.settings_differences?.length) {
      const settings = n.settings_differences.map((d) => ({ id: d.setting }));
      add(
        'warn',
        `${n.id} differs from the cluster-wide settings in ${names(settings)}.`,
        inheritanceAdvice(n.settings_differences) ??
          'The cluster uses the values of a majority of the voters. Configure all nodes identically, then reload or restart them.',
      );
    }
    if (n.catch_up) {
      const { fetch_bytes: total, fetched_bytes: fetched } = n.catch_up;
      add(
        'info',
        `${n.id} is catching up from a snapshot${total ? `: ${bytes(fetched)} of ${bytes(total)} downloaded` : ''}.`,
        n.catch_up.err ? `The last attempt failed: ${n.catch_up.err}` : 'No action is needed.',
      );
    } else if (n.recovering) {
      add('warn', `${n.id} cannot vote yet: ${n.recovering}`, 'It becomes a voter when it has caught up.');
    } else if (n.lag > maxLag) {
      add('warn', `${n.id} is ${count(n.lag)} log entries behind.`, 'If the lag keeps growing, its disk or CPU is too slow.');
    }
  }
  if (c.nodes.some((n) => n.digest?.result === 'mismatch')) {
    const other = c.nodes.filter((n) => n.digest?.differing);
    add(
      'bad',
      `Consistency check failed: the data on ${names(other) || 'some nodes'} differs from the other nodes.`,
      `${rejoin} Please report this as a bug.`,
    );
  }
  const quarantined = new Map(c.nodes.flatMap((n) => n.held_back ?? []).map((w) => [w.kind + w.name, w]));
  for (const w of quarantined.values()) {
    add(
      'bad',
      `A ${w.kind} is quarantined because it was running when ${names(w.nodes.map((id) => ({ id })))} crashed: ${w.name}`,
      `Check the logs from before the crashes. One node will retry it at ${new Date(w.until).toLocaleTimeString()}.`,
    );
  }
  if (c.retention_warning) {
    add('bad', 'A change of the retention hides samples.', 'The TSDB status page lists them. Revert the change before they are removed, unless it is intended.');
  }
  const history = c.nodes.find((n) => n.role === 'leader')?.history;
  if (history?.missing) {
    add(
      'bad',
      'Blocks are missing from object storage. Queries that need them fail.',
      'The TSDB status page lists the time ranges. Find out what deleted the blocks, and restore them from a backup.',
    );
  }
  if (history?.err) {
    add(
      'warn',
      `Updating object storage failed: ${history.err}`,
      'The leader keeps retrying. Queries beyond the local retention may fail until it succeeds.',
    );
  }
  if (history?.awaiting_adoption) {
    add(
      'warn',
      `Deletes or retention cannot be applied to ${plural(history.awaiting_adoption, 'unadopted block')} in object storage.`,
      'Run "deucalion bucket adopt" if these blocks belong to this cluster.',
    );
  }
  const { used = 0, limit, limited_by, short, top } = c.series ?? {};
  const largestLabel = top?.[0]?.label ? ` Its label with the most values is ${top[0].label}.` : '';
  const largest = top?.length ? ` The metric with the most series is ${top[0].metric}.${largestLabel}` : '';
  if (short) {
    add('bad', `${short} is low on memory. New series are rejected.`, `Existing series still accept samples.${largest}`);
  } else if (limit && used >= 0.8 * limit) {
    add(
      used >= limit ? 'bad' : 'warn',
      `${count(used)} series are in use, and the limit is ${count(limit)}.${used >= limit ? ' New series are rejected.' : ''}`,
      `${largest} Delete unneeded series, or give ${limited_by || 'the nodes'} more memory.`.trim(),
    );
  }
  const alive = c.nodes.filter((n) => n.role !== 'unreachable');
  for (const n of alive) {
    const sections = differingSections(c, n).map((d) => ({ id: d.section }));
    if (rolloutOf(c, n)?.state === 'reload_failed') {
      add('warn', `The last reload failed on ${n.id}, which keeps its previous configuration.`, 'Its log names the error.');
    } else if (sections.length) {
      add(
        'warn',
        `${n.id} differs from the configuration in effect in ${names(sections)}.`,
        inheritanceAdvice(differingSections(c, n)) ??
          'The cluster follows a majority of the voters. Deploy the same files to all nodes and reload them.',
      );
    }
  }
  for (const warning of c.files_warnings ?? []) {
    const [problem = '', ...remedy] = warning.split('; ').map((part) => part.charAt(0).toUpperCase() + part.slice(1) + '.');
    add('warn', problem, remedy.join(' '));
  }
  if (new Set(alive.map((n) => n.roles_hash)).size > 1) {
    const open = alive.filter((n) => !n.roles_hash);
    add(
      'warn',
      open.length ? `Roles are not enforced on ${names(open)}.` : 'The roles differ between nodes.',
      'Give all nodes the same --web.roles.file.',
    );
  }
  if (new Set(alive.map((n) => n.version)).size > 1) {
    add('info', 'The nodes run different versions.', 'Finish the rolling upgrade, one node at a time.');
  }
  if (!out.length) {
    if (c.nodes.length === 1) {
      add(
        'ok',
        'This node is healthy. A single-node cluster has no redundancy.',
        'Add two more nodes with --cluster.peer to tolerate a failure.',
      );
    } else {
      add('ok', `All ${c.nodes.length} nodes are healthy. The leader is ${c.leader}.`);
    }
  }
  const rank: Tone[] = ['bad', 'warn', 'info', 'ok'];
  return out.sort((a, b) => rank.indexOf(a.tone) - rank.indexOf(b.tone));
}
