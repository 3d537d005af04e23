// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import type { Tone } from '../components';
import { sentence } from '../message';
import type { Cluster, ClusterNode, Severity } from '../types';

/** One line of the health summary. */
export interface Finding {
  tone: Tone;
  text: string; // The problem and its impact.
  remedy?: string; // The next step for the operator.
}

const tones: Record<Severity, Tone> = { critical: 'bad', warning: 'warn', info: 'info' };

/** Returns the health of one node, which sets the color of its status dot. */
export function nodeTone(c: Cluster, n: ClusterNode): Tone {
  const worst = c.findings.find((f) => f.node === n.id);
  if (n.role === 'unreachable' || worst?.severity === 'critical') return 'bad';
  return worst || !n.voter || n.settings_differences?.length ? 'warn' : 'ok';
}

/**
 * Returns the server's findings, most severe first. For a healthy cluster it returns a single finding
 * that says so, so the result is never empty.
 */
export function healthSummary(c: Cluster): Finding[] {
  if (c.findings.length) {
    return c.findings.map((f) => ({ tone: tones[f.severity], text: sentence(f.text), remedy: f.remedy && sentence(f.remedy) }));
  }
  if (c.nodes.length > 1) return [{ tone: 'ok', text: `All ${c.nodes.length} nodes are healthy. The leader is ${c.leader}.` }];
  return [
    {
      tone: 'ok',
      text: 'This node is healthy. A single-node cluster has no redundancy.',
      remedy: 'Add two more nodes with --cluster.peer to tolerate a failure.',
    },
  ];
}
