// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useState } from 'preact/hooks';
import { call, message } from '../api';
import * as f from '../format';
import { useData, useNow } from '../hooks';
import { Badge, Dialog, Notice, Time, Waiting, type Tone } from '../parts';
import type { ClusterNode, Role } from '../types';
import { SettingsDifferences } from './differences';
import { judge, tone, type Finding } from './judge';
import { pulse } from './pulse';
import { Senders } from './senders';
import { Timeline } from './timeline';

const roles: Record<Role, { text: string; tone: Tone }> = {
  leader: { text: 'leader', tone: 'info' },
  follower: { text: 'follower', tone: 'dim' },
  nonvoter: { text: 'no vote', tone: 'warn' },
  unreachable: { text: 'no answer', tone: 'bad' },
};

export default function ClusterPage() {
  const { data, node, error } = pulse.use();
  const admin = useData<Record<string, Record<string, boolean>>>('/features').data?.api?.admin;
  const [ask, setAsk] = useState<Action | null>(null);
  if (!data) return error ? null : <Waiting />; // the frame of the page tells the error
  const findings = judge(data);
  const head = Math.max(...data.nodes.map((n) => n.commit_index), 1);
  return (
    <>
      <h1 class="sr">Cluster</h1>
      <div class="overview">
        <Verdict findings={findings} />
        <div class="row" title={admin === false ? 'These need --web.enable-admin-api' : undefined}>
          <button type="button" class="btn" disabled={!admin || !data.leader} onClick={() => setAsk(digest)}>
            Compare data
          </button>
          <button type="button" class="btn" disabled={!admin || !data.leader} onClick={() => setAsk(snapshot)}>
            Take a snapshot
          </button>
        </div>
      </div>
      <div class="nodes">
        {data.nodes.map((n) => (
          <NodeCard key={n.id} node={n} head={head} here={n.id === node} all={data.nodes} onAsk={admin && data.leader ? setAsk : undefined} />
        ))}
      </div>
      <Timeline nodes={data.nodes} />
      <Senders all={data.senders ?? []} />
      {ask && <Confirm action={ask} onClose={() => setAsk(null)} />}
    </>
  );
}

function Verdict({ findings }: { findings: Finding[] }) {
  const [first, ...more] = findings;
  return (
    <section class={`verdict ${first.tone}`} aria-live="polite">
      <p class="sentence">{first.text}</p>
      {first.next && <p>{first.next}</p>}
      {more.length > 0 && (
        <ul>
          {more.map((x) => (
            <li key={x.text}>
              <i class={`dot ${x.tone}`} />
              <span>
                {x.text} {x.next && <span class="dim">{x.next}</span>}
              </span>
            </li>
          ))}
        </ul>
      )}
    </section>
  );
}

interface CardProps {
  node: ClusterNode;
  head: number; // the newest index of the log
  here: boolean;
  all: ClusterNode[];
  onAsk?: (a: Action) => void;
}

function NodeCard({ node: n, head, here, all, onAsk }: CardProps) {
  const gone = n.role === 'unreachable';
  const progress = n.catch_up?.fetch_bytes ? n.catch_up.fetched_bytes / n.catch_up.fetch_bytes : undefined;
  const level = gone ? 0 : (progress ?? n.applied_index / head);
  const odd = (pick: (n: ClusterNode) => unknown) => !gone && all.some((m) => m.role !== 'unreachable' && pick(m) !== pick(n));
  return (
    <article class={`card node ${gone ? 'gone' : ''} ${n.role}`} aria-label={`Node ${n.id}`}>
      <header>
        <i class={`dot ${tone(n)}`} />
        <h2>{n.id}</h2>
        <Badge tone={roles[n.role].tone}>{roles[n.role].text}</Badge>
        {here && <span class="dim end">answers this page</span>}
      </header>
      <div class="level">
        <Water level={level} />
        <p>
          <strong class="num">{gone ? '–' : f.count(n.applied_index)}</strong>
          <span>
            {gone
              ? 'unknown'
              : n.catch_up
                ? `catching up${progress !== undefined ? `: ${(progress * 100).toFixed(0)} %` : ''}`
                : n.lag > 0
                  ? `${f.plural(n.lag, 'entry', 'entries')} behind`
                  : 'up to date'}
          </span>
        </p>
      </div>
      <dl class="facts body">
        {gone && n.err && <Fact name="Reason" value={n.err} tone="bad" />}
        {n.err && !gone && <Fact name="Failed" value={n.err} tone="bad" />}
        {n.damaged && <Fact name="Damaged" value={n.damaged} tone="bad" />}
        {n.recovering && <Fact name="Recovering" value={n.recovering} tone="warn" />}
        {n.catch_up && (
          <Fact name="Fetches" value={`${f.bytes(n.catch_up.fetched_bytes)} of ${f.bytes(n.catch_up.fetch_bytes)} from ${n.catch_up.source}`} tone={n.catch_up.err ? 'warn' : undefined} />
        )}
        <Fact name="Blocks" value={gone ? '–' : f.bytes(n.blocks_bytes)} />
        <Fact name="Disk" value={gone ? '–' : n.disk ? `${n.disk}: nearly full` : 'has room'} tone={n.disk ? 'bad' : undefined} />
        <Fact name="Clock" value={gone ? '–' : clock(n.clock_offset_seconds)} tone={Math.abs(n.clock_offset_seconds) > 10 ? 'bad' : undefined} />
        {!gone && Date.parse(n.snapshot_time ?? '') > 0 && (
          <Fact
            name="Snapshot"
            value={
              <>
                <Time at={n.snapshot_time} ago /> ago
              </>
            }
          />
        )}
        {!gone && n.last_end && <Fact name="Last run" value={<LastEnd of={n.last_end} />} tone="warn" />}
        <Fact name="Version" value={n.version || '–'} tone={odd((m) => m.version) ? 'warn' : undefined} />
        <Fact name="Configuration" value={<span class="mono">{n.config_hash?.slice(0, 10) ?? '–'}</span>} tone={odd((m) => m.config_hash) ? 'warn' : undefined} />
        <Fact name="Compared" value={n.digest ? <DigestOf node={n} /> : 'not yet'} tone={n.digest?.differing ? 'bad' : undefined} />
        <Fact name="Address" value={<span class="mono">{n.http_address || n.raft_address}</span>} />
      </dl>
      <SettingsDifferences node={n} />
      <footer class="row">
        {!here && !gone && n.http_address && <a href={`${location.protocol}//${n.http_address}${location.pathname}`}>Open its page</a>}
        {onAsk && n.role === 'leader' && all.length > 1 && (
          <button type="button" class="small" onClick={() => onAsk(transfer())}>
            Hand over
          </button>
        )}
        {onAsk && n.role === 'follower' && (
          <button type="button" class="small" onClick={() => onAsk(transfer(n.id))}>
            Make it the leader
          </button>
        )}
        {onAsk && gone && (
          <button type="button" class="small" onClick={() => onAsk(remove(n.id))}>
            Remove it
          </button>
        )}
      </footer>
    </article>
  );
}

const clock = (s: number) => (Math.abs(s) < 0.05 ? 'right' : `${f.took(Math.abs(s))} ${s > 0 ? 'ahead' : 'behind'}`);

function DigestOf({ node }: { node: ClusterNode }) {
  const d = node.digest!;
  return (
    <>
      {d.differing ? 'differs' : d.result}, <Time at={d.time} ago /> ago
    </>
  );
}

/** What a node was doing when it ended suddenly. */
function LastEnd({ of: end }: { of: NonNullable<ClusterNode['last_end']> }) {
  return (
    <>
      ended suddenly <Time at={end.at} ago /> ago
      {end.limit_bytes && end.used_bytes ? `, with ${f.bytes(end.used_bytes)} of ${f.bytes(end.limit_bytes)} memory` : ''}
      {end.doing.length > 0 && (
        <details>
          <summary>{f.plural(end.doing.length, 'thing was', 'things were')} under way</summary>
          <ul>
            {end.doing.map((w, i) => (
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

function Fact({ name, value, tone }: { name: string; value: preact.ComponentChildren; tone?: Tone }) {
  return (
    <div>
      <dt>{name}</dt>
      <dd class={tone && `${tone}-text`}>{value}</dd>
    </div>
  );
}

/** How much of the log a node has, as water in a tank. */
function Water({ level }: { level: number }) {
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

interface Action {
  title: string;
  what: string;
  button: string;
  danger?: boolean;
  run: () => Promise<string>;
}

const post = <T,>(path: string, params = {}, timeout = 60_000) => call<T>(`/admin${path}`, params, { method: 'POST', timeout });

const transfer = (id = ''): Action => ({
  title: id ? `Make ${id} the leader?` : 'Move the leadership?',
  what: 'Writes pause for a moment. Rules and alerts go on where they are.',
  button: 'Move it',
  run: async () => {
    const { data } = await post<{ leader: string }>('/cluster/transfer_leader', id ? { id } : {});
    return `${data.leader || 'Another node'} leads now.`;
  },
});

const remove = (id: string): Action => ({
  title: `Remove ${id} from the cluster?`,
  what: `Do this only when ${id} will not come back. Its data are on the other nodes. If it is started again, it joins again.`,
  button: `Remove ${id}`,
  danger: true,
  run: async () => {
    await post('/cluster/remove_peer', { id });
    return `${id} is no member any more.`;
  },
});

const snapshot: Action = {
  title: 'Take a snapshot?',
  what: 'Every node makes one of the same state, in the folder snapshots of its data directory. It takes little room at first, and more as the blocks that it holds are replaced.',
  button: 'Take it',
  run: async () => {
    const { data, warnings } = await post<{ name: string }>('/tsdb/snapshot', {}, 600_000);
    return [`Its name is ${data.name}.`, ...warnings].join(' ');
  },
};

const digest: Action = {
  title: 'Compare the data of all nodes?',
  what: 'Every node reads all its data, which may take minutes and uses its disk.',
  button: 'Compare',
  run: async () => {
    const { data } = await post<{ result: string; index: number; differing?: string[] }>('/cluster/digest', {}, 1_860_000);
    if (data.result === 'equal') return `All nodes hold the same data at entry ${f.count(data.index)}.`;
    if (data.differing?.length) return `Their data differ: ${data.differing.join(', ')}.`;
    return 'Not all nodes could be compared. The others agree.';
  },
};

/** Asks once more, acts, and tells how it went. */
function Confirm({ action, onClose }: { action: Action; onClose: () => void }) {
  const [state, setState] = useState<{ since?: number; done?: string; error?: string }>({});
  const act = async () => {
    setState({ since: Date.now() });
    try {
      setState({ done: await action.run() });
    } catch (e) {
      setState({ error: message(e) });
    }
  };
  return (
    <Dialog title={action.title} onClose={onClose}>
      <p>{action.what}</p>
      {state.since && <Running since={state.since} />}
      {state.done && <Notice tone="ok">{state.done}</Notice>}
      {state.error && (
        <Notice tone="bad" title="That was not done.">
          {state.error}
        </Notice>
      )}
      <div class="row end">
        <button type="button" class="btn" onClick={onClose}>
          {state.done || state.since ? 'Close' : 'Cancel'}
        </button>
        {!state.done && (
          <button type="button" class={`btn ${action.danger ? 'danger' : 'main'}`} disabled={!!state.since} onClick={act}>
            {state.error ? 'Try again' : action.button}
          </button>
        )}
      </div>
    </Dialog>
  );
}

function Running({ since }: { since: number }) {
  return (
    <p class="dim" role="status">
      Running for {f.age(useNow() - since)}…
    </p>
  );
}
