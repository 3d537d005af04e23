// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Starts a three-node cluster with data for every page of the UI: targets (one of them down),
// exemplars, native histograms, rules and alerts. A fake Alertmanager records notifications.
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, openSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import net from 'node:net';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { setDefaultCACertificates } from 'node:tls';

const root = path.join(import.meta.dirname, '../..');
export const binary = process.env.DEUCALION_BIN || path.join(root, 'bin/deucalion');

/** Returns n loopback ports that are currently unused. */
export async function freePorts(n) {
  const servers = await Promise.all(
    Array.from({ length: n }, async () => {
      const s = net.createServer().listen(0, '127.0.0.1');
      await once(s, 'listening');
      return s;
    }),
  );
  const ports = servers.map((s) => s.address().port);
  await Promise.all(servers.map((s) => new Promise((done) => s.close(done))));
  return ports;
}

/**
 * Polls check until it returns a truthy value, and returns that value. Throws after timeout
 * milliseconds.
 */
export async function until(condition, check, timeout = 120_000) {
  const end = Date.now() + timeout;
  let last;
  while (Date.now() < end) {
    try {
      const found = await check();
      if (found) return found;
      last = found;
    } catch (e) {
      last = e;
    }
    await sleep(200);
  }
  throw new Error(`timed out waiting for "${condition}": ${last?.message ?? last}`);
}

/** A deucalion process and its data directory. */
export class Node {
  constructor(name, dir, args) {
    Object.assign(this, { name, dir, args });
  }
  start() {
    mkdirSync(path.join(this.dir, this.name), { recursive: true });
    const log = openSync(path.join(this.dir, `${this.name}.log`), 'a');
    this.process = spawn(binary, this.args, { stdio: ['ignore', log, log] });
    this.exited = once(this.process, 'exit');
  }
  async kill() {
    if (!this.process || this.process.exitCode !== null || this.process.signalCode) return;
    this.process.kill('SIGKILL');
    await this.exited;
  }
}

/** Starts an HTTP server on the loopback interface. */
async function serve(port, handle) {
  const s = createServer(handle).listen(port, '127.0.0.1');
  await once(s, 'listening');
  return s;
}

export const admin = { username: 'ann', password: 'test' };
const adminHash = '$2b$12$hNf2lSsxfm0.i4a.1kVpSOVyBCfIB51VRjgBUyv6kdnyTlgWj81Ay';

/**
 * Writes cert.pem and key.pem to dir, and makes this process trust that certificate. It returns the
 * flags of a node that uses TLS, lets everybody read, and has one administrator.
 */
export function secureFlags(dir) {
  const file = (name) => path.join(dir, name);
  execFileSync('openssl', [
    'req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes', '-days', '2', '-subj', '/CN=127.0.0.1',
    '-addext', 'subjectAltName=IP:127.0.0.1', '-keyout', file('key.pem'), '-out', file('cert.pem'),
  ], { stdio: 'ignore' });
  setDefaultCACertificates([readFileSync(file('cert.pem'), 'utf8')]);
  writeFileSync(file('web.yml'), `tls_server_config: {cert_file: cert.pem, key_file: key.pem}\nbasic_auth_users: {${admin.username}: ${adminHash}}\n`);
  writeFileSync(file('roles.yml'), `users: {${admin.username}: [admin]}\nanonymous: [read]\n`);
  return [`--web.config.file=${file('web.yml')}`, `--web.roles.file=${file('roles.yml')}`, '--web.public-health-checks'];
}

export class Cluster {
  /**
   * Starts the cluster and waits until it is ready. prefix is the path of --web.external-url, such
   * as "/metrics-db". With secure, the nodes have secureFlags.
   */
  static async start(dir, prefix, { secure = false } = {}) {
    if (!existsSync(binary)) throw new Error(`${binary} is missing: run "make build", or set DEUCALION_BIN`);
    const c = new Cluster();
    const ports = await freePorts(9);
    const [app, alertmanager, broken] = ports.splice(6);
    c.notified = [];
    c.moreMetrics = ''; // Lines that a test adds to the app's metrics.
    c.servers = [
      await serve(app, (_, res) => {
        res.setHeader('Content-Type', 'application/openmetrics-text; version=1.0.0; charset=utf-8');
        const now = Date.now() / 1000;
        const n = Math.floor(now) % 100_000;
        res.end(
          `# TYPE app_requests counter\n# HELP app_requests Total number of requests served.\napp_requests_total{code="200",path="/a"} ${n} # {trace_id="4bf92f3577b34da6"} 1 ${now}\n` +
            `app_requests_total{code="500",path="/a"} ${Math.floor(n / 9)}\n# TYPE app_build info\n# HELP app_build The version.\napp_build_info{version="1"} 1\n${c.moreMetrics}# EOF\n`,
        );
      }),
      await serve(broken, (_, res) => res.writeHead(500).end()),
      await serve(alertmanager, (req, res) => {
        let body = '';
        req.on('data', (part) => (body += part));
        req.on('end', () => {
          if (req.method === 'POST') c.notified.push(...JSON.parse(body));
          res.end('{}');
        });
      }),
    ];
    mkdirSync(dir, { recursive: true });
    const web = ports.slice(0, 3);
    const scheme = secure ? 'https' : 'http';
    const accessFlags = secure ? secureFlags(dir) : [];
    writeFileSync(path.join(dir, 'rules.yml'), rules);
    writeFileSync(path.join(dir, 'objstore.yml'), `type: FILESYSTEM\nconfig: {directory: ${path.join(dir, 'bucket')}}\n`);
    writeFileSync(path.join(dir, 'prometheus.yml'), config(web, app, broken, alertmanager, prefix, secure));
    c.nodes = web.map((port, i) => {
      const name = `n${i + 1}`;
      const peers = ports.slice(3, 6).filter((_, j) => j !== i);
      const node = new Node(name, dir, [
        `--node.id=${name}`,
        `--storage.tsdb.path=${path.join(dir, name)}`,
        `--config.file=${path.join(dir, 'prometheus.yml')}`,
        `--objstore.config-file=${path.join(dir, 'objstore.yml')}`,
        `--web.listen-address=127.0.0.1:${port}`,
        `--web.external-url=${scheme}://127.0.0.1:${web[0]}${prefix}`,
        '--web.enable-admin-api',
        '--web.enable-rules-api',
        `--cluster.listen-address=127.0.0.1:${ports[3 + i]}`,
        '--cluster.bootstrap-expect=3',
        '--cluster.insecure',
        ...accessFlags,
        ...peers.map((p) => `--cluster.peer=127.0.0.1:${p}`),
      ]);
      node.url = `${scheme}://127.0.0.1:${port}${prefix}`;
      return node;
    });
    c.nodes.forEach((n) => n.start());
    try {
      await Promise.all(c.nodes.map((n) => until(`${n.name} is ready`, async () => (await fetch(`${n.url}/-/ready`)).ok)));
    } catch (e) {
      await c.stop();
      throw e;
    }
    return c;
  }

  async api(node, path) {
    const response = await fetch(`${node.url}/api/v1${path}`);
    return (await response.json()).data;
  }

  /** Waits until the observer node reports a leader, and returns the leader. */
  async leader(observer = this.nodes.find((n) => n.process.exitCode === null && !n.process.signalCode)) {
    return until('a leader', async () => {
      const { leader } = await this.api(observer, '/cluster');
      return this.nodes.find((n) => n.name === leader);
    });
  }

  async stop() {
    await Promise.all(this.nodes.map((n) => n.kill()));
    this.servers.forEach((s) => (s.closeAllConnections(), s.close()));
  }
}

const rules = `groups:
- name: app
  interval: 1s
  rules:
  - record: code:app_requests:rate1m
    expr: sum by (code) (rate(app_requests_total[1m]))
  - alert: AppRunning
    expr: app_build_info > 0
    labels: {severity: page}
    annotations:
      summary: 'Version {{ $labels.version }} runs.'
      runbook_url: https://runbooks.example.com/app
  - alert: NeverFires
    expr: vector(1) > 2
    for: 5m
- name: broken
  interval: 1s
  rules:
  - record: many
    expr: label_replace(app_requests_total, "code", "", "", "") + on () group_left () app_requests_total
`;

const config = (web, app, broken, alertmanager, prefix, secure) => `global: {scrape_interval: 1s, evaluation_interval: 1s, external_labels: {cluster: test}}
rule_files: [rules.yml]
alerting:
  alertmanagers: [{static_configs: [{targets: ['127.0.0.1:${alertmanager}']}]}]
scrape_configs:
- job_name: deucalion
  scrape_interval: 4s # These scrapes take most of the nodes' CPU time.
  scrape_native_histograms: true
  metrics_path: ${prefix}/metrics
${secure ? '  scheme: https\n  tls_config: {ca_file: cert.pem}' : ''}
  static_configs: [{targets: [${web.map((p) => `'127.0.0.1:${p}'`)}]}]
- job_name: app
  static_configs: [{targets: ['127.0.0.1:${app}', '127.0.0.1:${broken}'], labels: {__meta_zone: north}}, {targets: ['dropped:1'], labels: {__meta_zone: south}}]
  relabel_configs:
  - {source_labels: [__meta_zone], target_label: zone}
  - {source_labels: [__meta_zone], regex: south, action: drop}
`;
