// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The set-up and the helpers that the browser tests share. Each test file has a cluster of its own,
// which is served under a path prefix.
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createRequire } from 'node:module';
import os from 'node:os';
import path from 'node:path';
import { after, afterEach, before } from 'node:test';
import { Browser } from './browser.js';
import { Cluster, until } from './cluster.js';

const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');
export const prefix = '/metrics-db';
export const pages = {
  query: 'Query',
  explore: 'Metrics',
  cardinality: 'Cardinality',
  alerts: 'Alerts',
  'metric-usage': 'Metric usage',
  'deny-rules': 'Deny rules',
  rules: 'Rule health',
  backfill: 'Backfill',
  targets: 'Target health',
  'service-discovery': 'Service discovery',
  cluster: 'Cluster',
  status: 'Runtime & build information',
  'tsdb-status': 'TSDB status',
  queries: 'Active & top queries',
  flags: 'Command-line flags',
  config: 'Configuration',
  'alertmanager-discovery': 'Alertmanager discovery',
};

export let dir, cluster, browser, follower;

async function load(page, where) {
  if (where !== 'about:blank') await page.goto(where.startsWith('http') ? where : `${follower.url}/${where}`);
  return page;
}

/** Opens a URL, or a page of the follower, in the shared window. options are viewport and colorScheme. */
export const open = async (where, options) => load(await browser.sharedPage(options), where);

/** Is like open, for a test that needs an empty cache, other options, or its own clock or scripts. */
export const openIsolated = async (where, options) => load(await browser.newPage(options), where);

export const close = (page) => browser.release(page);

/** Makes a page fetch the cluster's status now, instead of at its next poll. */
export const pollNow = (page) => page.evaluate(() => document.dispatchEvent(new Event('visibilitychange')));

/** Opens another page without loading the scripts again, which would take much longer. */
export async function navigate(page, where) {
  const go = (url) => (history.pushState(null, '', url), dispatchEvent(new PopStateEvent('popstate')));
  // Nothing of the previous page may remain, even if it has the same path.
  await page.evaluate(go, 'none');
  await page.getByText('Page not found').waitFor();
  await page.evaluate(go, where);
}

export const query = (params) => `query?${new URLSearchParams(Object.entries(params).map(([k, v]) => [`g0.${k}`, v]))}`;
export const param = (page, name) => new URL(page.url()).searchParams.get(`g0.${name}`);

/** Types into the focused field as a person does, so that completions open between the keys. */
export async function type(page, text) {
  await page.keyboard.type(text, { delay: 30 });
  await page.waitForTimeout(200);
}

/**
 * Starts a cluster and a browser for the tests of a file, and then calls prepare. A test fails if
 * a page has thrown an error or contacted another host, or if the binary lacks the UI. options are
 * those of Cluster.start.
 */
export function setUp(prepare, options) {
  before(async () => {
    dir = mkdtempSync(path.join(os.tmpdir(), 'deucalion-ui-'));
    cluster = await Cluster.start(dir, prefix, options);
    browser = await Browser.launch();
    const html = await (await fetch(`${cluster.nodes[0].url}/query`)).text();
    assert.match(html, /name="deucalion-ui" content="built"/, 'The binary was built without the web UI. Run "npm ci && npm run build" in ui/, then build it again.');
    const leader = await cluster.leader();
    follower = cluster.nodes.find((n) => n !== leader);
    await prepare?.();
  });

  afterEach(() => assert.deepEqual(browser.errors.splice(0), []));

  after(async () => {
    await browser?.close();
    await cluster?.stop();
    if (dir) rmSync(dir, { recursive: true, force: true });
  });
}

/** Asserts that axe finds no serious or critical accessibility violations on the page. */
export async function accessible(page, name, rules = ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa']) {
  if (!(await page.evaluate(() => 'axe' in window))) await page.evaluate(axe);
  const { violations } = await page.evaluate((runOnly) => window.axe.run(document, { runOnly, resultTypes: ['violations'] }), rules);
  const bad = violations.filter((v) => v.impact === 'serious' || v.impact === 'critical');
  assert.deepEqual(bad.map((v) => `${v.id}: ${v.nodes.slice(0, 3).map((n) => `${n.html} ${n.failureSummary}`).join(' | ')}`), [], name);
}

/** Changes the data of each response from an API path before the page sees it. */
export const editResponses = (page, path, edit) =>
  page.route(`**/api/v1${path}`, async (route) => {
    const response = await route.fetch();
    const json = await response.json();
    edit(json.data);
    await route.fulfill({ response, json });
  });

/** Adds series to the app's metrics for the duration of a test, and waits for the first of them. */
export async function expose(t, ...lines) {
  const earlier = cluster.moreMetrics;
  t.after(() => (cluster.moreMetrics = earlier));
  cluster.moreMetrics += `${lines.join('\n')}\n`;
  const name = /\w+/.exec(lines[0])[0];
  await until(`${name} is stored`, async () => (await cluster.api(follower, `/status/metric_names_stats?match_pattern=${name}`)).records.length);
}

/** Returns the HTML of the elements whose text or background has the light theme's green. */
export const greenElements = (page) =>
  page.evaluate(() => {
    const isGreen = (style) => [style.color, style.backgroundColor].includes('rgb(22, 112, 61)');
    return [...document.querySelectorAll('body *')].filter((e) => isGreen(getComputedStyle(e))).map((e) => e.outerHTML);
  });
