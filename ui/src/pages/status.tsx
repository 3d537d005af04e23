// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import type { ComponentChildren } from 'preact';
import { bytes, count } from '../format';
import { useData } from '../hooks';
import { Badge, DescriptionList, RequestStatus, ServedBy, Time } from '../components';
import { clusterStatus } from '../cluster/status';
import { ReloadNotice } from './reload';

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
  const version = clusterStatus.use().data?.nodes.find((n) => n.id === build.node)?.version;
  const r = runtime.data;
  const b = build.data;
  const otherSource = (of: { node?: string }) => of.node !== runtime.node && <ServedBy of={of} />;
  return (
    <>
      <div class="head">
        <h1>Runtime & build information</h1>
        <ServedBy of={runtime} />
      </div>
      <RequestStatus of={runtime} subject="runtime information" />
      <ReloadNotice />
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
          {!runtime.error && <RequestStatus of={build.error ? build : features} subject="build information" />}
          {b && (
            <Box title="Build information" source={otherSource(build)}>
              <DescriptionList
                of={[
                  ['Deucalion version', version || '–'],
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
            <Box title="Features" source={otherSource(features)}>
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

export function Box({ title, source, children }: { title: ComponentChildren; source?: ComponentChildren; children: ComponentChildren }) {
  return (
    <section class="card">
      <header>
        <h2>{title}</h2>
        {source}
      </header>
      <div class="body">{children}</div>
    </section>
  );
}
