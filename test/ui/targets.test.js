// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Tests the pages for targets, service discovery, Alertmanagers, reloads and deny rules, and the secrets that they hide.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import path from 'node:path';
import { after, test } from 'node:test';
import { freePorts, until } from './cluster.js';
import { accessible, close, cluster, dir, editResponses, follower, navigate, open, pollNow, setUp } from './suite.js';

const refusing = 600;
let closed, original;
let failing = true;

// An HTTP discovery and an Alertmanager, which both refuse everything while failing is set.
const server = createServer((_, res) => res.writeHead(failing ? 503 : 200, { 'Content-Type': 'application/json' }).end('[]'));
after(() => (server.closeAllConnections(), server.close()));

function reload(file, text) {
  writeFileSync(path.join(dir, file), text);
  for (const n of cluster.nodes) n.process.kill('SIGHUP');
}

/** Edits a file and reloads it, for the duration of a test. */
function change(t, file, edit) {
  const before = readFileSync(path.join(dir, file), 'utf8');
  t.after(() => reload(file, before));
  reload(file, edit(before));
}

function addJobs(jobs) {
  const address = `127.0.0.1:${server.address().port}`;
  const config = original.replace('alertmanagers: [', `alertmanagers: [{static_configs: [{targets: ['${address}']}]}, `);
  reload('prometheus.yml', config + jobs);
}

const counts = () => cluster.api(follower, '/targets?countsOnly=true');

setUp(async () => {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  [closed] = await freePorts(1);
  original = readFileSync(path.join(dir, 'prometheus.yml'), 'utf8');
  addJobs(`
- job_name: keyed
  scrape_interval: 1h
  http_headers: {X-Api-Key: {values: [hush-header]}}
  static_configs:
  - {targets: ['127.0.0.1:${closed}'], labels: {__param_key: hush-old}}
  - {targets: ['127.0.0.1:${closed}'], labels: {__param_key: hush-new}}
  relabel_configs:
  - {source_labels: [__param_key], target_label: __tmp_copy}
  - {source_labels: [__param_key], regex: hush-old, action: drop}
- job_name: addressless
  static_configs: [{targets: ['lost:1'], labels: {team: db}}]
  relabel_configs: [{action: labeldrop, regex: __address__}]
- job_name: limited
  keep_dropped_targets: 2
  static_configs: [{targets: ['a:1', 'b:1', 'c:1', 'd:1', 'e:1']}]
  relabel_configs: [{action: drop}]
- job_name: bulky
  static_configs: [{targets: ['big:1'], labels: {__meta_team: db, __meta_json: '${'{"a":"b"}'.repeat(1500)}'}}]
  relabel_configs:
  - {action: labelmap, regex: __meta_(json)}
  - {source_labels: [__meta_team], regex: '', action: keep}
- job_name: remote
  http_sd_configs: [{url: 'http://127.0.0.1:${server.address().port}/sd?token=hush-sd', refresh_interval: 1s}]
`);
  await until('the jobs are loaded', async () => {
    const { droppedTargetCounts: dropped, activeTargetCounts: active } = await counts();
    return dropped.limited === 5 && dropped.keyed === 1 && active.keyed.unknown + active.keyed.down === 1;
  });
});

test('the configuration hides header values', async () => {
  const page = await open('config');
  await page.getByText('X-Api-Key').waitFor();
  assert.doesNotMatch(await page.locator('main').innerText(), /hush/);
  await navigate(page, 'targets?pool=keyed');
  await page.getByRole('button', { name: 'Configuration' }).click();
  await page.getByRole('dialog').getByText('X-Api-Key').waitFor();
  assert.doesNotMatch(await page.getByRole('dialog').innerText(), /hush/);
  await close(page);
});

test('relabeling shows the true result of a rule on a secret', async () => {
  const page = await open('service-discovery?pool=keyed');
  for (const [result, dropped] of [['dropped by relabeling', true], ['instance', false]]) {
    await page.locator('.found', { hasText: result }).getByRole('button', { name: 'Show relabeling' }).click();
    const dialog = page.getByRole('dialog');
    await dialog.getByText('2. drop').waitFor();
    const text = await dialog.innerText();
    assert.equal(/target dropped/i.test(text), dropped);
    assert.match(text, /__tmp_copy="xxxxx"/);
    assert.doesNotMatch(text, /hush/);
    await dialog.getByRole('button', { name: 'Close' }).last().click();
  }
  await close(page);
});

test('relabeling shows an empty expression and its input, and folds a large label', async () => {
  const page = await open('service-discovery?pool=bulky');
  await page.getByRole('button', { name: 'Show relabeling' }).click();
  const dialog = page.getByRole('dialog');
  const step = dialog.locator('.steps > li', { hasText: '2. keep' });
  assert.match(await step.innerText(), /regex: ''\s+Source value "db"\s+target dropped/i);
  assert.equal(await dialog.locator('.notice').count(), 0);
  assert.ok((await page.locator('main').innerText()).length < 3000);
  await dialog.getByRole('button', { name: /^Show all/ }).click();
  await until('the label is shown whole', async () => (await dialog.innerText()).length > 13_000);
  await close(page);
});

test('a target stays open when it moves, and its labels narrow the filter', async () => {
  const page = await open('about:blank');
  let node = 'first';
  await editResponses(page, '/targets?*', ({ activeTargets }) => activeTargets.forEach((t) => (t.node = node)));
  await page.goto(`${follower.url}/targets?pool=app&search=500`);
  const row = page.locator('.target', { hasText: 'HTTP status 500' });
  await row.locator('.badge').click();
  node = 'second';
  await until('the target has moved', async () => (await pollNow(page), (await row.innerText()).includes('by second')));
  assert.ok(await row.getByText('Discovered labels').isVisible());
  await row.getByRole('button', { name: 'zone="north"' }).click();
  await page.waitForURL((url) => url.searchParams.get('search') === '500, zone="north"');
  await accessible(page, 'targets');
  await close(page);
});

test('the counts of targets agree with the rows, even if their own request is newer', async () => {
  const page = await open('about:blank');
  await editResponses(page, '/targets?*countsOnly*', ({ activeTargetCounts }) => (activeTargetCounts.app = { up: 600, down: 0, unknown: 0 }));
  for (const [where, header] of [['all=1&search=500', '1 of 2 up'], ['pool=app&health=down', '1 of 600 down']]) {
    await page.goto(`${follower.url}/targets?${where}`);
    const pool = page.locator('.targets', { hasText: 'HTTP status 500' });
    assert.equal(await pool.locator('header .badge.bad').textContent(), header);
    assert.notEqual(await page.getByRole('button', { name: /^Down/ }).locator('.count').textContent(), '0');
  }
  await close(page);
});

test('every page that a failed reload leaves outdated gives the cause, once', async (t) => {
  change(t, 'rules.yml', (text) => text.replace('vector(1) > 2', 'no_such_function(1)'));
  const page = await open('rules');
  for (const where of ['rules', 'alerts', 'backfill', 'targets', 'service-discovery', 'status', 'config']) {
    await navigate(page, where);
    await page.getByRole('alert').getByText('The last reload failed on n1, n2, n3').waitFor();
    assert.equal((await page.locator('main').innerText()).match(/unknown function/g).length, 1, where);
  }
  await accessible(page, 'failed reload');
  await close(page);
});

test('the pages and the metric agree that no Alertmanager gets alerts, and the pages say why', async (t) => {
  const failingDiscovery = `alertmanagers: [{http_sd_configs: [{url: 'http://127.0.0.1:${closed}/?token=hush', refresh_interval: 1s}]}]`;
  change(t, 'prometheus.yml', (text) => text.replace(/alertmanagers: .*/, failingDiscovery));
  await until('the metric is set', async () => /^deucalion_notifications_no_alertmanager 1$/m.test(await (await fetch(`${follower.url}/metrics`)).text()));
  const page = await open('alerts');
  for (const where of ['alerts', 'alertmanager-discovery']) {
    await navigate(page, where);
    await page.getByRole('alert').filter({ hasText: /Alerts are not being delivered.*http discovery failed.*connection refused/ }).waitFor();
    assert.doesNotMatch(await page.locator('main').textContent(), /hush|Set alerting/);
  }
  reload('prometheus.yml', original.replace(/alertmanagers: .*/, 'alertmanagers: []'));
  await navigate(page, 'alerts');
  await until('the page names the setting', async () => (await pollNow(page), page.getByText('No Alertmanager is configured').count()));
  await close(page);
});

test('the pages say why targets are missing', async () => {
  const page = await open('targets');
  for (const name of ['targets', 'service-discovery']) {
    await navigate(page, `${name}?pool=addressless`);
    await page.getByText(/1 target is invalid and not scraped, such as .*team="db".*: no address/).waitFor();
    await navigate(page, `${name}?pool=remote`);
    await page.getByText(/http discovery failed: .*503/).waitFor();
    assert.doesNotMatch(await page.locator('main').innerText(), /hush|Check scrape_configs|no address/);
  }
  await accessible(page, 'discovery errors');
  await navigate(page, 'service-discovery?pool=limited&search=no-such-label');
  await page.getByText('No matching targets').waitFor();
  await page.getByText(/3 of 5 dropped targets.*keep_dropped_targets/).waitFor();
  await close(page);
});

test('an Alertmanager that refuses alerts is shown as failing', async () => {
  // Alerts are resent only once a minute, so a new one makes the next request.
  const fire = async (name) => {
    const response = await fetch(`${follower.url}/config/v1/rules/test`, { method: 'POST', body: `name: ${name}\nrules: [{alert: ${name}, expr: vector(1)}]` });
    assert.equal(response.status, 202);
  };
  const row = (page) => page.locator('li', { hasText: `:${server.address().port}/` });
  const listed = async () => (await cluster.api(follower, '/alertmanagers')).activeAlertmanagers.find((a) => a.url.includes(`:${server.address().port}/`));
  await fire('Refused');
  await until('a request has failed', async () => (await listed()).lastError, 30_000);
  const page = await open('alertmanager-discovery');
  assert.match(await row(page).innerText(), /failing[^]*503 Service Unavailable/i);
  await accessible(page, 'Alertmanagers');
  await navigate(page, 'alerts');
  await page.getByText('1 Alertmanager is failing').waitFor();

  failing = false;
  await fire('Accepted');
  await until('a request has succeeded', async () => !(await listed()).lastError);
  await navigate(page, 'alertmanager-discovery');
  assert.match(await row(page).innerText(), /^up/i);
  await until('the discovery has recovered', async () => (await counts()).discoveryErrors.every((e) => e.scrapePool !== 'remote'));
  await close(page);
});

test('the list of targets is complete while failing targets move between nodes', async () => {
  const targets = Array.from({ length: refusing }, (_, i) => `{targets: ['127.0.0.1:${closed}'], labels: {n: '${i}', __param_n: '${i}'}}`);
  addJobs(`- {job_name: refusing, scrape_interval: 5s, static_configs: [${targets}]}\n`);
  const total = async () => Object.values((await counts()).activeTargetCounts.refusing).reduce((a, b) => a + b);
  const list = async () => (await fetch(`${follower.url}/api/v1/targets?scrapePool=refusing`)).json();
  await until('every target has failed', async () => (await counts()).activeTargetCounts.refusing.down >= refusing);
  const owners = new Map();
  const moved = new Set();
  const seen = new Set();
  await until('a tenth of the targets has moved', async () => {
    const { data, warnings } = await list();
    seen.add(`${data.activeTargets.length} listed, ${await total()} counted, warnings: ${warnings ?? 'none'}`);
    for (const t of data.activeTargets) {
      if ((owners.get(t.scrapeUrl) ?? t.node) !== t.node) moved.add(t.scrapeUrl);
      owners.set(t.scrapeUrl, t.node);
    }
    return moved.size >= refusing / 10;
  }, 180_000); // A slow machine may miss the first moves. The next ones come two minutes later.
  assert.deepEqual([...seen], [`${refusing} listed, ${refusing} counted, warnings: none`]);
});

async function changeDenyRules(action, params) {
  const response = await fetch(`${follower.url}/api/v1/admin/deny_rules/${action}`, { method: 'POST', body: new URLSearchParams(params) });
  assert.equal(response.status, 200);
  return (await response.json()).data;
}

test('a user who misses samples is led to the deny rule', async (t) => {
  await changeDenyRules('add', { selector: '{namespace="search"}', reason: '<b>request_id</b> explodes, ticket 4711' });
  await changeDenyRules('add', { dashboard: 'k8s-overview', for: '1d' });
  t.after(async () => {
    for (const { id } of await cluster.api(follower, '/status/deny_rules')) await changeDenyRules('remove', { id });
  });
  const page = await open('query');
  await page.getByText('{namespace="search"}').waitFor();
  await page.getByRole('link', { name: 'Show the rules' }).click();
  await page.getByText('<b>request_id</b> explodes').waitFor();
  assert.match(await page.getByRole('row', { name: /k8s-overview/ }).innerText(), /dashboard[^]*by 127\.0\.0\.1/);
  await accessible(page, 'deny rules');
  await close(page);
});

// This test comes last, because it leaves the cluster without a quorum.
test('the last node says that it runs its own files, before and after a reload', async () => {
  addJobs('');
  await Promise.all(cluster.nodes.filter((n) => n !== follower).map((n) => n.kill()));
  const page = await open('config');
  const inEffect = page.getByText(`This text of ${follower.name} is in effect on ${follower.name}.`);
  await inEffect.waitFor();
  addJobs(`- {job_name: alone, static_configs: [{targets: ['127.0.0.1:${closed}']}]}\n`);
  await page.getByText('job_name: alone').waitFor();
  await until('the node scrapes the job', async () => (await counts()).activeTargetCounts.alone.down);
  assert.ok(await inEffect.isVisible());
  assert.doesNotMatch(await page.locator('main').innerText(), /not in effect/);
  await close(page);
});
