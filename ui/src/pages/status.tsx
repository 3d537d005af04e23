// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import type { ComponentChildren } from 'preact';
import { bytes, count } from '../format';
import { useData } from '../hooks';
import { Badge, DescriptionList, RequestStatus, Time } from '../components';
import { clusterStatus } from '../cluster/status';

interface Runtime {
  startTime: string;
  CWD: string;
  hostname: string;
  serverTime: string;
  reloadConfigSuccess: boolean;
  lastConfigTime: string;
  goroutineCount: number;
  GOMAXPROCS: number;
  GOMEMLIMIT: number;
  GOGC: string;
  GODEBUG: string;
  storageRetention: string;
}

export default function StatusPage() {
  const runtime = useData<Runtime>('/status/runtimeinfo', {}, 10_000);
  const build = useData<Record<string, string>>('/status/buildinfo');
  const features = useData<Record<string, Record<string, boolean>>>('/features');
  const { node } = clusterStatus.use();
  const r = runtime.data;
  const b = build.data;
  return (
    <>
      <div class="head">
        <h1>Runtime & build information</h1>
        <span class="dim">{node ? `Node ${node}` : 'This node'}</span>
      </div>
      <RequestStatus of={runtime} subject="runtime information" />
      <div class="grid">
        {r && (
          <Box title="Runtime information">
            <DescriptionList
              of={[
                ['Uptime', <Time at={r.startTime} elapsed />],
                ['Start time', <Time at={r.startTime} />],
                ['Server time', <Time at={r.serverTime} />],
                ['Hostname', r.hostname],
                ['Working directory', r.CWD],
                [
                  'Configuration reload',
                  r.reloadConfigSuccess ? <>successful at <Time at={r.lastConfigTime} /></> : <Badge tone="bad">unsuccessful</Badge>,
                ],
                ['Storage retention', r.storageRetention || 'unlimited'],
                ['Goroutines', count(r.goroutineCount)],
                ['GOMAXPROCS', r.GOMAXPROCS],
                ['GOMEMLIMIT', r.GOMEMLIMIT > 2 ** 60 ? 'none' : bytes(r.GOMEMLIMIT)],
                ['GOGC', r.GOGC || 'default'],
                ['GODEBUG', r.GODEBUG || 'none'],
              ]}
            />
          </Box>
        )}
        <div class="column">
          {b && (
            <Box title="Build information">
              <DescriptionList
                of={[
                  ['Prometheus API version', b.version],
                  ['Revision', b.revision || '–'],
                  ['Branch', b.branch || '–'],
                  ['Build user', b.buildUser || '–'],
                  ['Build date', b.buildDate || '–'],
                  ['Go version', b.goVersion],
                ]}
              />
            </Box>
          )}
          {features.data && (
            <Box title="Features">
              <DescriptionList
                of={Object.entries(features.data).map(([name, all]) => [
                  name.replaceAll('_', ' '),
                  Object.entries(all)
                    .filter(([, on]) => on)
                    .map(([f]) => f)
                    .join(', ') || '–',
                ])}
              />
            </Box>
          )}
        </div>
      </div>
    </>
  );
}

export function Box({ title, children }: { title: ComponentChildren; children: ComponentChildren }) {
  return (
    <section class="card">
      <header>
        <h2>{title}</h2>
      </header>
      <div class="body">{children}</div>
    </section>
  );
}
