// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { Component, type ComponentChildren, type ComponentType } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import icon from './icon.svg';
import { DetachedActions } from './action';
import { isDenied, message } from './api';
import { clockOffset } from './clock';
import { OtherNodes } from './cluster/other-nodes';
import { clusterStatus, useClusterPolling } from './cluster/status';
import { healthSummary, nodeTone } from './cluster/health';
import { DenyNotice } from './deny';
import * as f from './format';
import { shortcuts, useData, useShortcut } from './hooks';
import { AccessDenied, Check, Dialog, Empty, Menu, Notice, Time, Loading } from './components';
import { LoadError, useLazy } from './lazy';
import { PageNotices } from './notices';
import { base, followLinks, go, href, useRoute } from './router';
import * as settings from './settings';
import type { Notice as ServerNotice } from './types';

type Load = () => Promise<{ default: ComponentType }>;
interface Page {
  path: string;
  title: string;
  load: Load;
  key?: string; // The shortcut that opens the page is "g" followed by this key.
}

// Each group is one entry in the navigation bar. Its pages are shown as tabs.
const groups: { name: string; pages: Page[] }[] = [
  { name: 'Query', pages: [{ path: 'query', title: 'Query', load: () => import('./query/page'), key: 'q' }] },
  {
    name: 'Metrics',
    pages: [
      { path: 'explore', title: 'Metrics', load: () => import('./pages/explore'), key: 'm' },
      { path: 'cardinality', title: 'Cardinality', load: () => import('./pages/cardinality') },
      { path: 'metric-usage', title: 'Metric usage', load: () => import('./pages/metric-usage') },
    ],
  },
  { name: 'Alerts', pages: [{ path: 'alerts', title: 'Alerts', load: () => import('./pages/alerts'), key: 'a' }] },
  {
    name: 'Rules',
    pages: [
      { path: 'rules', title: 'Rule health', load: () => import('./pages/rules'), key: 'r' },
      { path: 'backfill', title: 'Backfill', load: () => import('./pages/backfill') },
    ],
  },
  {
    name: 'Targets',
    pages: [
      { path: 'targets', title: 'Target health', load: () => import('./pages/targets'), key: 't' },
      { path: 'service-discovery', title: 'Service discovery', load: () => import('./pages/discovery'), key: 'd' },
    ],
  },
  { name: 'Cluster', pages: [{ path: 'cluster', title: 'Cluster', load: () => import('./cluster/page'), key: 'c' }] },
  {
    name: 'Status',
    pages: [
      { path: 'status', title: 'Runtime & build information', load: () => import('./pages/status'), key: 's' },
      { path: 'tsdb-status', title: 'TSDB status', load: () => import('./pages/storage') },
      { path: 'queries', title: 'Active & top queries', load: () => import('./pages/queries') },
      { path: 'deny-rules', title: 'Deny rules', load: () => import('./pages/deny-rules') },
      { path: 'flags', title: 'Command-line flags', load: () => import('./pages/flags') },
      { path: 'config', title: 'Configuration', load: () => import('./pages/config') },
      { path: 'alertmanager-discovery', title: 'Alertmanager discovery', load: () => import('./pages/alertmanagers') },
    ],
  },
];
const pages = new Map(groups.flatMap((g) => g.pages.map((p) => [p.path, p] as const)));
followLinks(new Set(pages.keys()));
const siteTitle = document.title;

export function App() {
  const { page: path } = useRoute();
  const [help, setHelp] = useState(false);
  useClusterPolling(path === 'cluster' ? 2000 : 5000);
  useShortcut('?', 'Show keyboard shortcuts', () => setHelp(true));
  const page = pages.get(path);
  const group = groups.find((g) => page && g.pages.includes(page));
  useEffect(() => {
    document.title = page ? `${page.title} · ${siteTitle}` : siteTitle;
    // The navigation bar can be wider than a phone screen.
    document.querySelector('.nav [aria-current]')?.scrollIntoView({ block: 'nearest', inline: 'center' });
  }, [page]);
  return (
    <>
      <a class="skip" href="#main">
        Skip to content
      </a>
      <header class="top">
        <a class="brand" href={href('query')}>
          <img src={icon} alt="" />
          <span>Deucalion</span>
        </a>
        <nav class="nav" aria-label="Pages">
          {groups.map((g) => (
            <a key={g.name} href={href(g.pages[0].path)} aria-current={g === group ? 'page' : undefined}>
              {g.name}
            </a>
          ))}
          <Consoles />
        </nav>
        <ClusterIndicator />
        <Notifications />
        <Settings onHelp={() => setHelp(true)} />
      </header>
      <main id="main" class="page" tabIndex={-1}>
        <DetachedActions />
        <ConnectionError />
        <ClockWarning />
        {path !== 'deny-rules' && <DenyNotice />}
        {group && group.pages.length > 1 && (
          <nav class="tabs" aria-label={group.name}>
            {group.pages.map((p) => (
              <a key={p.path} href={href(p.path)} aria-current={p === page ? 'page' : undefined}>
                {p.title}
              </a>
            ))}
          </nav>
        )}
        <PageNotices />
        <ErrorBoundary key={path}>
          {page ? <Lazy key={path} load={page.load} /> : <Empty title="Page not found" />}
        </ErrorBoundary>
      </main>
      {[...pages.values()].map((p) => p.key && <PageShortcut key={p.path} page={p} />)}
      {help && <Help onClose={() => setHelp(false)} />}
    </>
  );
}

/** Registers the keyboard shortcut that opens a page. Renders nothing. */
function PageShortcut({ page }: { page: Page }) {
  useShortcut(`g ${page.key}`, `Go to ${page.title}`, () => go(href(page.path)));
  return null;
}

function Consoles() {
  const path = document.querySelector<HTMLMetaElement>('meta[name=deucalion-consoles]')?.content;
  return path && !path.includes('PLACEHOLDER') ? <a href={new URL(path, base).href}>Consoles</a> : null;
}

/** The cluster health summary in the header: one dot per node, and the current leader. */
function ClusterIndicator() {
  const { data, error } = clusterStatus.use();
  if (!data && !error) return null;
  const [label, failure] = isDenied(error) ? ['Access denied', message(error)] : ['Disconnected', 'This node is unreachable.'];
  const worst = error ? { tone: 'bad', text: failure } : healthSummary(data!)[0];
  const text = error ? label : data!.removed ? 'Removed' : data!.leader ? `Leader: ${data!.leader}` : 'No leader';
  return (
    <a class={`cluster-indicator ${worst.tone}`} href={href('cluster')} title={`${text}. ${worst.text}`}>
      <span class="sr">Cluster: </span>
      <span class="dots">
        {data?.nodes.map((n) => <i key={n.id} class={`dot ${error || data.removed ? 'dim' : nodeTone(data, n)}`} />)}
      </span>
      <span class="text">{text}</span>
    </a>
  );
}

/** Shows an error with links to the other nodes when the node that serves the UI is unreachable. */
function ConnectionError() {
  const p = clusterStatus.use();
  if (!p.error) return null;
  if (isDenied(p.error)) return <AccessDenied error={p.error} />;
  return (
    <Notice tone="bad" title={`${p.node || 'This node'} is unreachable.`} stale>
      {message(p.error)} {p.data && 'The data below is stale. '}Retrying automatically. <OtherNodes />
    </Notice>
  );
}

/** The clock offset above which the UI warns, in milliseconds. Prometheus uses the same value. */
const maxClockOffset = 30_000;

function ClockWarning() {
  const offset = clockOffset.use();
  if (Math.abs(offset) <= maxClockOffset) return null;
  return (
    <Notice tone="warn" title={`Your browser's clock is ${f.age(Math.abs(offset))} ${offset < 0 ? 'ahead of' : 'behind'} the server's.`}>
      These pages use the server's time. Synchronize both clocks, because other tools may show empty or old results.
    </Notice>
  );
}

function Notifications() {
  const { data } = useData<ServerNotice[]>('/notifications', {}, 30_000);
  const active = data?.filter((n) => n.active) ?? [];
  if (!active.length) return null;
  return (
    <Menu title="Notifications" label={<span class="badge warn">{f.plural(active.length, 'notification')}</span>}>
      {() => (
        <ul class="notes">
          {active.map((n) => (
            <li key={n.text}>
              {n.text} <span class="dim">(<Time at={n.date} />)</span>
            </li>
          ))}
        </ul>
      )}
    </Menu>
  );
}

function Settings({ onHelp }: { onHelp: () => void }) {
  const theme = settings.theme.use();
  const local = settings.localTime.use();
  return (
    <Menu title="Settings" label={<><span class="sr">Settings: </span>{local ? 'Local' : 'UTC'} ▾</>}>
      {(close) => (
        <>
          <h3>Time zone</h3>
          <label class="check">
            <input type="radio" name="zone" checked={!local} onChange={() => settings.localTime.set(false)} />
            UTC
          </label>
          <label class="check">
            <input type="radio" name="zone" checked={local} onChange={() => settings.localTime.set(true)} />
            Local time ({Intl.DateTimeFormat().resolvedOptions().timeZone})
          </label>
          <h3>Theme</h3>
          {(['auto', 'light', 'dark'] as const).map((t) => (
            <label class="check" key={t}>
              <input type="radio" name="theme" checked={theme === t} onChange={() => settings.theme.set(t)} />
              {{ auto: 'System', light: 'Light', dark: 'Dark' }[t]}
            </label>
          ))}
          <h3>Query page</h3>
          <Check store={settings.completion}>Enable autocomplete</Check>
          <Check store={settings.highlighting}>Enable syntax highlighting</Check>
          <Check store={settings.linting}>Enable linter</Check>
          <Check store={settings.keepHistory}>Enable query history</Check>
          <Check store={settings.showNotices}>Show query warnings and notices</Check>
          <h3>Help</h3>
          <div class="row">
            <button type="button" class="link" onClick={() => (close(), onHelp())}>
              Keyboard shortcuts
            </button>
            <a href={new URL('api/v1/openapi.yaml', base).href}>API</a>
            <a href={new URL('metrics', base).href}>Node metrics</a>
            <a href="https://prometheus.io/docs/prometheus/latest/querying/basics/" target="_blank" rel="noreferrer">
              PromQL
            </a>
          </div>
        </>
      )}
    </Menu>
  );
}

function Help({ onClose }: { onClose: () => void }) {
  const keys = shortcuts.use();
  return (
    <Dialog title="Keyboard shortcuts" onClose={onClose}>
      <table>
        <tbody>
          {[...new Map(keys.map((k) => [k.keys, k])).values()].map((k) => (
            <tr key={k.keys}>
              <td class="nowrap">
                {k.keys.split(' ').map((key) => (
                  <kbd key={key}>{{ ArrowLeft: '←', ArrowRight: '→' }[key] ?? key}</kbd>
                ))}
              </td>
              <td class="wide">{k.description}</td>
            </tr>
          ))}
        </tbody>
      </table>
      <div class="row end">
        <button type="button" class="btn" onClick={onClose}>
          Close
        </button>
      </div>
    </Dialog>
  );
}

/** Loads the code of a page on demand and renders the page. */
function Lazy({ load }: { load: Load }) {
  const { module, failed } = useLazy(load);
  if (failed) return <LoadError subject="the page" />;
  return module ? <module.default /> : <Loading />;
}

/** Catches a rendering error in a page, so that the header and the navigation keep working. */
class ErrorBoundary extends Component<{ children: ComponentChildren }, { error?: unknown }> {
  static override getDerivedStateFromError(error: unknown) {
    return { error };
  }
  override render() {
    if (!this.state.error) return this.props.children;
    return (
      <Notice tone="bad" title="Error rendering page. This is a bug in the web UI, and your data is not affected.">
        {message(this.state.error)}
      </Notice>
    );
  }
}
