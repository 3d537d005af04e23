// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useConfirmation, type Action } from '../action';
import { hasQuorum } from '../api';
import * as f from '../format';
import { useData } from '../hooks';
import { Badge, ServedBy, Time, Loading, type Tone } from '../components';
import { Message } from '../message';
import { useAdmin } from '../role';
import type { Cluster, ClusterNode, Role, RolloutState } from '../types';
import { consistencyCheck, remove, snapshot, transfer } from './actions';
import { DegradedConditions } from './degraded';
import { ConfigurationDifferences, rolloutOf, SettingsDifferences } from './differences';
import { healthSummary, nodeTone, type Finding } from './health';
import { OtherNodes } from './other-nodes';
import { clusterStatus } from './status';
import { Replicas } from './replicas';
import { Snapshots, type Snapshot } from './snapshots';
import { Timeline } from './timeline';

const roles: Record<Role, { text: string; tone: Tone }> = {
  leader: { text: 'leader', tone: 'info' },
  follower: { text: 'follower', tone: 'dim' },
  nonvoter: { text: 'non-voter', tone: 'warn' },
  unreachable: { text: 'unreachable', tone: 'bad' },
};

const rolloutStates: Record<RolloutState, { text: string; tone?: Tone }> = {
  agrees: { text: 'in effect' },
  differs: { text: 'differs', tone: 'warn' },
  reload_failed: { text: 'reload failed', tone: 'warn' },
  pending: { text: 'pending' },
  unreachable: { text: '–' },
};

/** Describes a node's configuration. An island does not follow the agreed one, so it is not compared. */
function describeRollout(cluster: Cluster, n: ClusterNode): { text: string; tone?: Tone } {
  const state = rolloutOf(cluster, n)?.state ?? 'unreachable';
  if (state === 'unreachable' || state === 'reload_failed') return rolloutStates[state];
  if (n.island?.since) return { text: 'runs its own' };
  return hasQuorum(cluster) ? rolloutStates[state] : { text: 'not compared' };
}

export default function ClusterPage() {
  const { data, node, error, at } = clusterStatus.use();
  const admin = useAdmin();
  const snapshots = useData<Snapshot[]>(admin.permitted ? '/admin/tsdb/snapshots' : null, {}, 10_000);
  const { confirm, dialog } = useConfirmation();
  if (!data) return error ? null : <Loading />; // The ConnectionError banner shows the error.
  if (data.removed && !error) return <Removed cluster={data} />;
  const commitIndex = Math.max(...data.nodes.map((n) => n.commit_index), 1);
  const button = (action: Action, text: string, size = 'small') =>
    admin.shown && (
      <button type="button" class={size} disabled={!admin.enabled || !admin.hasLeader} onClick={() => confirm(action)}>
        {text}
      </button>
    );
  return (
    <>
      <h1 class="sr">Cluster</h1>
      <div class="overview">
        {error ? <UnknownHealth since={at} /> : <HealthSummary findings={healthSummary(data)} />}
        <div class="row" title={admin.shown && !admin.permitted ? 'Requires --web.enable-admin-api' : undefined}>
          <ServedBy of={{ node }} />
          {button(consistencyCheck, 'Check consistency', 'btn')}
          {button(snapshot, 'Create snapshot', 'btn')}
        </div>
      </div>
      <RolloutSummary cluster={data} />
      <HeldUpgrade cluster={data} />
      <div class="nodes">
        {data.nodes.map((n) => (
          <NodeCard key={n.id} node={n} commitIndex={commitIndex} isLocal={n.id === node} cluster={data} button={admin.permitted ? button : () => null} />
        ))}
      </div>
      <Timeline nodes={data.nodes} until={error ? at : undefined} />
      <Replicas all={data.senders ?? []} />
      <Snapshots list={snapshots} onAction={confirm} />
      {dialog}
    </>
  );
}

/** A removed node knows nothing current about the cluster. */
function Removed({ cluster }: { cluster: Cluster }) {
  return (
    <>
      <h1 class="sr">Cluster</h1>
      <div class="overview">
        <HealthSummary findings={healthSummary(cluster)} />
      </div>
      <p>
        <OtherNodes />
      </p>
    </>
  );
}

function UnknownHealth({ since }: { since: number }) {
  return (
    <section class="health warn" aria-live="polite">
      <p class="headline">The state of the cluster is unknown.</p>
      <p>
        This page shows the last known state, from <Time at={since} />.
      </p>
    </section>
  );
}

/** Shows the most severe finding as a headline, and the others as a list. */
function HealthSummary({ findings }: { findings: Finding[] }) {
  const [first, ...more] = findings;
  return (
    <section class={`health ${first.tone}`} aria-live="polite">
      <p class="headline">{first.text}</p>
      {first.remedy && <p>{first.remedy}</p>}
      {more.length > 0 && (
        <ul>
          {more.map((x) => (
            <li key={x.text}>
              <i class={`dot ${x.tone}`} />
              <span>
                {x.text} {x.remedy && <span class="dim">{x.remedy}</span>}
              </span>
            </li>
          ))}
        </ul>
      )}
    </section>
  );
}

/** Says how many nodes have the configuration in effect. */
function describeAgreement(cluster: Cluster): string {
  const { agreed, nodes } = cluster.configuration;
  if (agreed) return 'All nodes agree.';
  if (!hasQuorum(cluster)) return "The nodes' configurations cannot be compared without a quorum.";
  const count = (state: RolloutState) => nodes.filter((n) => n.state === state).length;
  // During an outage, the first count alone would suggest that the configurations differ.
  const unknown = (['pending', 'unreachable'] as const).filter(count).map((state) => ` ${f.plural(count(state), 'is', 'are')} ${state}.`);
  return `${count('agrees')} of ${f.plural(nodes.length, 'node')} agree.${unknown.join('')}`;
}

/** Shows which configuration is in effect, and how many nodes have it. */
function RolloutSummary({ cluster }: { cluster: Cluster }) {
  const c = cluster.configuration;
  const title = c.in_effect && !hasQuorum(cluster) ? 'Last agreed configuration' : 'Configuration in effect';
  return (
    <p class="dim">
      {title}: {c.in_effect ? <span class="mono">{c.in_effect}</span> : "each node's own"}.{' '}
      {c.version ? `Pushed version ${c.version}. ` : ''}
      {describeAgreement(cluster)}
    </p>
  );
}

/** Shows until when an upgrade can be undone, and how to end that time early. */
function HeldUpgrade({ cluster: { level, held_upgrade: held } }: { cluster: Cluster }) {
  if (!held) return null;
  return (
    <p>
      <Badge tone="info">upgrade not confirmed</Badge> The log format level is held at {level}, so the cluster can go back to{' '}
      {held.release} until <Time at={held.until} />. To raise it to {held.level} now, and turn on the features that need it, run{' '}
      <span class="mono">deucalion confirm-upgrade</span>.
    </p>
  );
}

interface CardProps {
  node: ClusterNode;
  commitIndex: number; // Highest commit index of any node.
  isLocal: boolean; // Whether this node serves the page.
  cluster: Cluster;
  button: (action: Action, text: string) => preact.ComponentChildren;
}

function NodeCard({ node: n, commitIndex, isLocal, cluster, button }: CardProps) {
  const all = cluster.nodes;
  const down = n.role === 'unreachable';
  const progress = n.catch_up?.fetch_bytes ? n.catch_up.fetched_bytes / n.catch_up.fetch_bytes : undefined;
  const level = down ? 0 : (progress ?? n.applied_index / commitIndex);
  const rollout = describeRollout(cluster, n);
  const pushedVersion = down ? undefined : rolloutOf(cluster, n)?.version;
  // Reports whether any reachable node has a different value than this node.
  const differs = (pick: (n: ClusterNode) => unknown) =>
    !down && all.some((m) => m.role !== 'unreachable' && pick(m) !== pick(n));
  return (
    <article class={`card node ${down ? 'down' : ''} ${n.role}`} aria-label={`Node ${n.id}`}>
      <header>
        <i class={`dot ${nodeTone(cluster, n)}`} />
        <h2>{n.id}</h2>
        <Badge tone={roles[n.role].tone}>{roles[n.role].text}</Badge>
        {isLocal && <span class="dim end">this node</span>}
      </header>
      <div class="level">
        <ProgressGauge level={level} />
        <p>
          <span>Applied index</span>
          <strong class="num">{down ? '–' : f.count(n.applied_index)}</strong>
          <span>{replicationState(n, cluster, progress)}</span>
        </p>
      </div>
      <dl class="facts body">
        {n.err && <Field name="Error" value={<Message text={n.err} />} tone="bad" />}
        {!down && n.island?.since && (
          <Field
            name="Island mode"
            value={
              <>
                for <Time at={n.island.since} elapsed />
              </>
            }
            tone="bad"
          />
        )}
        {n.damaged && <Field name="Corruption" value={n.damaged} tone="bad" />}
        {n.recovering && <Field name="Recovering" value={n.recovering} tone="warn" />}
        {n.catch_up && (
          <Field
            name="Catch-up"
            value={`${f.bytes(n.catch_up.fetched_bytes)} of ${f.bytes(n.catch_up.fetch_bytes)} from ${n.catch_up.source}`}
            tone={n.catch_up.err ? 'warn' : undefined}
          />
        )}
        {!down && !!n.waiting_targets && <Field name="Waiting targets" value={f.count(n.waiting_targets)} tone="warn" />}
        <Field name="Blocks on disk" value={down ? '–' : f.bytes(n.blocks_bytes)} />
        <Field name="Free disk space" value={down ? '–' : diskSpace(n.disk)} tone={n.disk ? 'bad' : undefined} />
        <Field
          name="Clock offset"
          value={down ? '–' : clockOffset(n.clock_offset_seconds)}
          tone={Math.abs(n.clock_offset_seconds) > 10 ? 'bad' : undefined}
        />
        {!down && Date.parse(n.snapshot_time ?? '') > 0 && (
          <Field
            name="Last Raft snapshot"
            value={
              <>
                <Time at={n.snapshot_time} ago />
              </>
            }
          />
        )}
        {!down && n.last_end && <Field name="Last crash" value={<LastCrash of={n.last_end} />} tone="warn" />}
        <Field name="Version" value={n.version || '–'} tone={differs((m) => m.version) ? 'warn' : undefined} />
        <Field name="Configuration" value={pushedVersion ? `version ${pushedVersion}, ${rollout.text}` : rollout.text} tone={rollout.tone} />
        <Field name="Config file hash" value={<span class="mono">{n.config_hash?.slice(0, 10) ?? '–'}</span>} />
        <Field
          name="Consistency check"
          value={n.digest ? <LastCheck node={n} /> : down ? '–' : 'not run yet'}
          tone={n.digest?.differing ? 'bad' : undefined}
        />
        <Field name={n.http_address ? 'Address' : 'Raft address'} value={<span class="mono">{n.http_address || n.raft_address}</span>} />
      </dl>
      <DegradedConditions node={n} />
      {!n.island?.since && <ConfigurationDifferences cluster={cluster} node={n} />}
      <SettingsDifferences node={n} />
      <footer class="row">
        {!isLocal && !down && n.http_address && (
          <a href={`${location.protocol}//${n.http_address}${location.pathname}`}>Open web UI</a>
        )}
        {n.role === 'leader' && all.length > 1 && button(transfer(), 'Transfer leadership')}
        {n.role === 'follower' && button(transfer(n.id), 'Make leader')}
        {down && button(remove(cluster, n), 'Remove node')}
      </footer>
    </article>
  );
}

/** Describes how current the node's data is. progress is the completed fraction of a catch-up. */
function replicationState(n: ClusterNode, cluster: Cluster, progress?: number): string {
  if (n.role === 'unreachable') return 'unknown';
  if (n.catch_up) return `catching up${progress !== undefined ? `: ${(progress * 100).toFixed(0)}%` : ''}`;
  // Without a leader, the lag says nothing about entries that unreachable nodes have committed.
  const cutOff = n.island?.since && !cluster.nodes.some((other) => other.disk);
  if (cutOff || !hasQuorum(cluster)) return 'no quorum';
  if (!cluster.leader) return 'no leader';
  return n.lag > 0 ? `${f.plural(n.lag, 'entry', 'entries')} behind` : 'up to date';
}

const clockOffset = (s: number) => (Math.abs(s) < 0.05 ? '< 50ms' : `${f.took(Math.abs(s))} ${s > 0 ? 'ahead' : 'behind'}`);

/** Describes the disk level of a node. The API reports only the level, not the free bytes. */
function diskSpace(level?: string): string {
  if (!level) return 'OK';
  return `${level}, below ${level === 'critical' ? 'half of ' : ''}--storage.min-free`;
}

/** Shows the result and the age of the node's last consistency check. */
function LastCheck({ node }: { node: ClusterNode }) {
  const d = node.digest!;
  return (
    <>
      {d.differing ? 'data differs' : d.result === 'equal' ? 'passed' : d.result}, <Time at={d.time} ago />
    </>
  );
}

/** Shows when a node last crashed, its memory usage, and the operations that were in flight. */
function LastCrash({ of: crash }: { of: NonNullable<ClusterNode['last_end']> }) {
  return (
    <>
      <Time at={crash.at} ago />
      {crash.limit_bytes && crash.used_bytes ? `, using ${f.bytes(crash.used_bytes)} of ${f.bytes(crash.limit_bytes)} memory` : ''}
      {crash.doing.length > 0 && (
        <details>
          <summary>{f.plural(crash.doing.length, 'operation')} in flight</summary>
          <ul>
            {crash.doing.map((w, i) => (
              <li key={i}>
                {w.kind} <span class="mono">{w.name}</span>
              </li>
            ))}
          </ul>
        </details>
      )}
    </>
  );
}

function Field({ name, value, tone }: { name: string; value: preact.ComponentChildren; tone?: Tone }) {
  return (
    <div>
      <dt>{name}</dt>
      <dd class={tone && `${tone}-text`}>{value}</dd>
    </div>
  );
}

/** Draws a node's replication progress, from 0 to 1, as the water level in a tank. */
function ProgressGauge({ level }: { level: number }) {
  const y = 94 - Math.min(Math.max(level, 0), 1) * 74;
  const wave = (x: number, up: number) => `M${x} ${y} ${`q 50 ${up} 100 0 q 50 ${-up} 100 0 `.repeat(3)} V100 H${x} z`;
  return (
    <svg viewBox="0 0 400 100" preserveAspectRatio="none" aria-hidden="true">
      {level > 0 && (
        <>
          <path class="back" d={wave(-70, -9)} />
          <path class="front" d={wave(0, -9)} />
        </>
      )}
    </svg>
  );
}
