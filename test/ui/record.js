// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Records docs/images/failover.gif. It starts a real cluster, kills the leader, and photographs the
// web UI of a surviving node once per second. "make recording" runs it.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import gifenc from 'gifenc';
import { chromium } from 'playwright-core';
import { PNG } from 'pngjs';
import { freePorts, Node, until } from './cluster.js';

const output = path.join(import.meta.dirname, '../../docs/images/failover.gif');
const width = 1000;
const nodeHeaderHeight = 156; // The cards of the nodes are cut off below their role and index.
const [graphSeconds, killSecond, lastSecond, speed] = [60, 8, 28, 2];

/** Starts three nodes that scrape three targets every second, and alert on their sum. */
function startNodes(dir, ports, targetPort) {
  const targets = ['a', 'b', 'c'].map((name) => ({ targets: [`127.0.0.1:${targetPort}`], labels: { instance: name, __metrics_path__: `/${name}` } }));
  const rules = [{ alert: 'QueueIsLong', expr: 'sum(queue_length) > 100', for: '10s' }];
  writeFileSync(path.join(dir, 'rules.yml'), JSON.stringify({ groups: [{ name: 'shop', rules }] }));
  writeFileSync(
    path.join(dir, 'prometheus.yml'),
    JSON.stringify({
      global: { scrape_interval: '1s', evaluation_interval: '1s' },
      rule_files: ['rules.yml'],
      scrape_configs: [{ job_name: 'shop', static_configs: targets }],
    }),
  );
  return ['n1', 'n2', 'n3'].map((name, i) => {
    const node = new Node(name, dir, [
      `--node.id=${name}`,
      `--config.file=${path.join(dir, 'prometheus.yml')}`,
      `--storage.tsdb.path=${path.join(dir, name)}`,
      `--web.listen-address=127.0.0.1:${ports[i]}`,
      `--cluster.listen-address=127.0.0.1:${ports[i + 3]}`,
      '--cluster.bootstrap-expect=3',
      '--cluster.insecure',
      ...ports.slice(3).map((port) => `--cluster.peer=127.0.0.1:${port}`),
    ]);
    node.url = `http://127.0.0.1:${ports[i]}`;
    node.start();
    return node;
  });
}

function serveMetrics(request, response) {
  const n = request.url.charCodeAt(1) - 'a'.charCodeAt(0);
  response.setHeader('Content-Type', 'text/plain; version=0.0.4');
  response.end(`queue_length ${40 + 25 * n + 12 * Math.sin(Date.now() / (3000 + 900 * n) + n)}\n`);
}

const api = async (node, route) => (await (await fetch(`${node.url}/api/v1/${route}`)).json()).data;
const firingAlert = async (node) => (await api(node, 'alerts')).alerts.find((a) => a.state === 'firing');

/** Returns a function that reloads a page of the UI, and returns a picture of one element. */
async function camera(browser, url, selector) {
  const page = await browser.newPage({ viewport: { width, height: 900 }, reducedMotion: 'reduce' });
  return async () => {
    await page.goto(url);
    return page.locator(selector).first().screenshot({ animations: 'disabled' });
  };
}

/** Kills the leader, and returns a caption and pictures for each second. */
async function film(browser, leader, witness) {
  const graph = new URLSearchParams({ 'g0.expr': 'queue_length', 'g0.tab': 'graph', 'g0.range_input': `${graphSeconds}s` });
  const cameras = [
    await camera(browser, `${witness.url}/cluster`, '.nodes'),
    await camera(browser, `${witness.url}/query?${graph}`, '.chart:has(canvas)'),
    await camera(browser, `${witness.url}/alerts`, 'article.alert'),
  ];
  const shots = [];
  const start = Date.now();
  let killedAt;
  for (let second = 0; second <= lastSecond; second = Math.ceil((Date.now() - start) / 1000)) {
    await sleep(start + 1000 * second - Date.now());
    if (second >= killSecond && killedAt === undefined) {
      await leader.kill();
      killedAt = second;
    }
    const command = `$ kill -9 ${leader.process.pid}    # ${leader.name}, the leader`;
    const caption = killedAt === undefined ? `# The web UI of node ${witness.name}` : `${command}, ${second - killedAt} s ago`;
    shots.push({ second, caption, pictures: await Promise.all(cameras.map((take) => take())) });
  }
  return shots;
}

/** Stacks the caption and the pictures of each shot, and returns an animated GIF. */
async function animate(browser, shots) {
  const heights = shots[0].pictures.map((_, i) => Math.max(...shots.map((s) => PNG.sync.read(s.pictures[i]).height)));
  heights[0] = nodeHeaderHeight;
  const height = heights.reduce((sum, h) => sum + h + 12, 56);
  const page = await browser.newPage({ viewport: { width, height } });
  const frames = [];
  for (const { caption, pictures } of shots) {
    const images = pictures.map((p, i) => `<div style="height:${heights[i]}px;margin-bottom:12px;overflow:hidden"><img src="data:image/png;base64,${p.toString('base64')}"></div>`);
    await page.setContent(`<body style="margin:0;text-align:center;background:#fff">
      <pre style="margin:0 0 12px;padding:0 20px;font:17px/44px monospace;text-align:left;color:#fff;background:#1c2128">${caption}</pre>${images.join('')}`);
    frames.push(new Uint8Array(PNG.sync.read(await page.screenshot()).data));
  }
  const unchanged = 255; // The transparent color, which keeps the file small.
  const palette = gifenc.quantize(new Uint8Array([...frames[0], ...frames.at(-1)]), unchanged);
  const gif = gifenc.GIFEncoder();
  let previous;
  frames.forEach((frame, i) => {
    const colors = gifenc.applyPalette(frame, palette);
    const seconds = shots[i + 1] ? shots[i + 1].second - shots[i].second : 4;
    gif.writeFrame(previous ? colors.map((color, at) => (color === previous[at] ? unchanged : color)) : colors, width, height, {
      palette: previous ? undefined : Array.from({ length: 256 }, (_, n) => palette[n] ?? [0, 0, 0]),
      delay: (1000 * seconds) / speed,
      transparent: true,
      transparentIndex: unchanged,
      dispose: 1,
    });
    previous = colors;
  });
  gif.finish();
  return gif.bytes();
}

const dir = mkdtempSync(path.join(tmpdir(), 'deucalion-recording-'));
const [targetPort, ...ports] = await freePorts(7);
const target = createServer(serveMetrics).listen(targetPort, '127.0.0.1');
await once(target, 'listening');
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM || '/usr/bin/chromium', args: ['--disable-gpu'] });
const nodes = startNodes(dir, ports, targetPort);
try {
  const before = await until('the alert fires', () => firingAlert(nodes[0]));
  await sleep(1000 * (graphSeconds - 10)); // The graph fills.
  const status = await api(nodes[0], 'cluster');
  const leader = nodes.find((n) => n.name === status.leader);
  const witness = nodes.find((n) => n !== leader);
  const shots = await film(browser, leader, witness);
  assert.equal((await firingAlert(witness))?.activeAt, before.activeAt, 'the alert has started over');
  writeFileSync(output, await animate(browser, shots));
  console.log(`wrote ${output}, with ${shots.length} frames`);
} finally {
  await Promise.all([browser.close(), ...nodes.map((n) => n.kill())]);
  target.close();
  rmSync(dir, { recursive: true });
}
