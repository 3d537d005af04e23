// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Tests that the pages claim only what the server has said, and offer only what the user may do.
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { admin, freePorts, Node, secureFlags, until } from './cluster.js';
import { accessible, close, cluster, dir, editResponses, expose, follower, greenElements, navigate, open, openIsolated, pages, pollNow, setUp } from './suite.js';

setUp();

const healthy = (page) => page.getByText('All 3 nodes are healthy').waitFor();
const button = (scope, name) => scope.getByRole('button', { name, exact: true });

/** Confirms an action of the Cluster page, and returns the color and the text of its outcome. */
async function act(page, name, confirmation) {
  await button(page, name).click();
  const dialog = page.getByRole('dialog');
  await button(dialog, confirmation).click();
  const notice = dialog.locator('.notice');
  const outcome = `${await notice.getAttribute('class')}: ${await notice.innerText()}`;
  await button(dialog, 'Close').click();
  return outcome;
}

/** Returns a node that neither leads nor serves the pages. */
async function bystander() {
  const leader = await cluster.leader(follower);
  return cluster.nodes.find((n) => n !== follower && n !== leader);
}

test('every page loads in a hidden tab, and polls only while it is shown', async () => {
  const page = await openIsolated('about:blank');
  await page.addInitScript(() => Object.defineProperty(document, 'hidden', { get: () => !window.shown }));
  await page.clock.install();
  await page.goto(`${follower.url}/query`);
  for (const where of Object.keys(pages).filter((name) => name !== 'query')) {
    await navigate(page, where);
    await page.getByText(/^Served by/).first().waitFor();
    await until(`${where} has loaded`, async () => (await page.getByText('Loading…').count()) === 0);
  }
  await navigate(page, 'cluster');
  await page.getByText('No snapshots').waitFor();
  assert.ok(await button(page, 'Create snapshot').isEnabled());

  // The page asks for the Alertmanagers only after it has shown the alerts.
  await Promise.all([page.waitForResponse('**/api/v1/alertmanagers'), navigate(page, 'alerts')]);
  await page.getByText('AppRunning').first().waitFor();
  const requests = [];
  page.on('request', (r) => requests.push(r.url()));
  await page.clock.fastForward(60_000);
  await page.clock.pauseAt(await page.evaluate(() => Date.now() + 10_000));
  assert.deepEqual(requests, []);
  await page.evaluate(() => (window.shown = true));
  await Promise.all([page.waitForRequest('**/api/v1/rules?*'), pollNow(page)]);
  await close(page);
});

test('the label of a button is readable under the pointer', async () => {
  const page = await open('query');
  await button(page, 'Execute').hover();
  await accessible(page, 'hover', ['color-contrast']);
  const colors = await button(page, 'Execute').evaluate((e) => [getComputedStyle(e).color, getComputedStyle(e).backgroundColor]);
  assert.deepEqual(colors, ['rgb(255, 255, 255)', 'rgb(10, 96, 116)']);
  await close(page);
});

test('snapshots can be created and deleted, and their list follows the cluster', async () => {
  const page = await open('cluster');
  await page.getByText('No snapshots').waitFor();
  const [, name] = /^notice ok: Created snapshot (\S+)\./.exec(await act(page, 'Create snapshot', 'Create'));
  await page.getByRole('row', { name: `${name} kept n1, n2, n3` }).waitFor();
  assert.equal(await act(page, 'Delete', 'Delete'), `notice ok: Deleted snapshot ${name}.`);
  await page.getByText('No snapshots').waitFor();
  const { data } = await (await fetch(`${follower.url}/api/v1/admin/tsdb/snapshot`, { method: 'POST' })).json();
  await page.getByRole('row', { name: data.name }).waitFor();
  await close(page);
});

/** Holds back the requests to an admin path until the returned function is called. */
async function holdBack(page, path, respond = (route) => route.continue()) {
  const { promise, resolve } = Promise.withResolvers();
  await page.route(`**/api/v1/admin/${path}`, (route) => promise.then(() => respond(route)), { times: 1 });
  return resolve;
}

const focused = (page) => page.evaluate(() => (document.activeElement.closest('dialog') ? 'dialog' : document.activeElement.innerText));

test('an outcome appears on the page if its dialog was closed or its page was left', async () => {
  const page = await open('cluster');
  let release = await holdBack(page, 'cluster/digest');
  await button(page, 'Check consistency').click();
  await button(page, 'Run check').click();
  await button(page, 'Close').click();
  await page.locator('main .notice', { hasText: 'Checking consistency…' }).waitFor();
  release();
  await page.locator('main .notice.ok', { hasText: 'All nodes have identical data' }).waitFor();
  await accessible(page, 'outcome');
  await button(page, 'Dismiss').click();
  await page.locator('main .notice').waitFor({ state: 'detached' });

  await navigate(page, 'tsdb-status');
  release = await holdBack(page, 'tsdb/clean_tombstones', (route) => route.fulfill({ status: 500, body: 'n3: disk full' }));
  await button(page, 'Clean tombstones').click();
  await button(page, 'Clean').click();
  await navigate(page, 'flags');
  release();
  await page.getByRole('alert').filter({ hasText: /Cleaning tombstones: Operation failed.*n3: disk full/s }).waitFor();

  await navigate(page, 'backfill');
  await page.route('**/admin/rules/backfill', () => {});
  await page.getByLabel('Rule groups').selectOption({ index: 1 });
  await page.getByLabel('Start (').fill('1h');
  await button(page, 'Start backfill').click();
  await button(page, 'Stop').waitFor();
  await navigate(page, 'flags');
  await page.getByText('Backfilling: Stopped').waitFor();
  await close(page);
});

test('a dialog survives a selection that ends outside, and keeps and returns the focus', async () => {
  const page = await open('cluster');
  const dialog = page.getByRole('dialog');
  await button(page, 'Check consistency').press('Enter');
  await dialog.getByText('Every node reads').hover();
  await page.mouse.down();
  await page.mouse.move(5, 400);
  await page.mouse.up();
  const release = await holdBack(page, 'cluster/digest');
  await button(dialog, 'Run check').press('Enter');
  await dialog.getByRole('status').waitFor();
  assert.equal(await focused(page), 'dialog');
  release();
  await dialog.locator('.notice').waitFor();
  assert.equal(await focused(page), 'dialog');
  await button(dialog, 'Close').press('Enter');
  await dialog.waitFor({ state: 'detached' });
  assert.equal(await focused(page), 'Check consistency');

  await page.keyboard.press('Enter');
  await dialog.waitFor();
  await page.mouse.click(5, 400);
  await dialog.waitFor({ state: 'detached' });
  await close(page);
});

test('a delete repeats its selector and range, changes all figures, and a cleanup names the snapshot', async (t) => {
  await expose(t, ...Array.from({ length: 2000 }, (_, i) => `largest{i="${i}"} 1`));
  cluster.moreMetrics = '';
  await until('the metric has ended', async () => !(await cluster.api(follower, '/query?query=largest')).result.length);
  const page = await open('tsdb-status');
  const ranked = page.getByRole('link', { name: 'largest', exact: true });
  await ranked.waitFor();
  await page.getByLabel('Selectors').fill('largest');
  await page.getByLabel('End (').fill('2100-01-02 03:04');
  await button(page, 'Preview').click();
  assert.match(await page.getByRole('dialog').innerText(), /Selector\s+largest\s+Start \(UTC\)\s+The oldest sample\s+End \(UTC\)\s+2100-01-02 03:04:00/);
  await button(page, 'Delete').click();
  await page.getByText(/^Deleted \d/).waitFor();
  await ranked.waitFor({ state: 'detached' });

  const { data } = await (await fetch(`${follower.url}/api/v1/admin/tsdb/snapshot`, { method: 'POST' })).json();
  await button(page, 'Clean tombstones').click();
  await button(page, 'Clean').click();
  await page.locator('.notice.warn', { hasText: new RegExp(`snapshots may still hold the deleted samples.*${data.name}`) }).waitFor();
  await close(page);
});

test('a snapshot or a query that is already gone is no failure', async () => {
  const page = await open('about:blank');
  await editResponses(page, '/admin/tsdb/snapshots', (list) => list.splice(0, Infinity, { name: 'lost', state: 'kept', nodes: ['n1'] }));
  const ended = { id: 'n1-5f0c2a9be3d14c07', node: 'n1', kind: 'instant', query: 'up', state: 'running', age_seconds: 1, memory_bytes: 1, caller: {} };
  await editResponses(page, '/status/active_queries', (list) => list.splice(0, Infinity, ended));
  for (const [where, name, confirmation] of [['cluster', 'Delete', 'Delete'], ['queries', 'Cancel', 'Cancel query']]) {
    await page.goto(`${follower.url}/${where}`);
    await button(page, name).click();
    const dialog = page.getByRole('dialog');
    await button(dialog, confirmation).click();
    assert.match(await dialog.locator('.notice:not(.bad)').innerText(), /^Already gone/);
    assert.deepEqual(await dialog.getByRole('button').allInnerTexts(), ['Close']);
  }
  await close(page);
});

test('a re-election of the same node is no leader change', async () => {
  const page = await open('about:blank');
  const elections = ['n1', '', 'n1', 'n2'].map((leader, i) => ({ leader, term: i + 1, time: new Date(Date.now() - (9 - i) * 60_000).toISOString() }));
  await editResponses(page, '/cluster', ({ nodes }) => nodes.forEach((n) => (n.elections = elections)));
  await page.goto(`${follower.url}/cluster`);
  assert.match(await page.locator('.timeline header').innerText(), /\b1 leader change in/);
  await close(page);
});

test('differing data is a failure, and a lost response is no result', async () => {
  const page = await open('cluster');
  assert.match(await act(page, 'Check consistency', 'Run check'), /^notice ok: All nodes have identical data/);
  await editResponses(page, '/admin/cluster/digest', (data) => Object.assign(data, { result: 'mismatch', differing: ['n2'] }));
  assert.match(await act(page, 'Check consistency', 'Run check'), /^notice bad: Data differs on n2/);
  await page.route('**/admin/tsdb/snapshot', (route) => route.abort());
  assert.match(await act(page, 'Create snapshot', 'Create'), /^notice bad: The outcome is unknown/);
  await close(page);
});

test('the configuration page follows reloads, and says whether its text is in effect', async () => {
  const file = path.join(dir, 'prometheus.yml');
  const original = readFileSync(file, 'utf8');
  const reload = (text, nodes) => (writeFileSync(file, text), nodes.forEach((n) => n.process.kill('SIGHUP')));
  const changed = original.replace('scrape_interval: 4s', 'scrape_interval: 7s');
  const page = await open('config');
  await page.getByText('scrape_configs').waitFor();
  reload(changed, [follower]);
  await page.getByText(`The files of ${follower.name} are not in effect.`).waitFor();
  await page.getByText('scrape_interval: 7s').waitFor();

  const other = cluster.nodes.find((n) => n !== follower);
  await page.goto(`${other.url}/config`);
  await page.getByText(`This text of ${other.name} is in effect.`).waitFor();
  await page.getByText(`Node ${follower.name} differs in scrape_configs`).waitFor();
  reload(`${changed}  scrape_intervall: 1s\n`, [other]);
  await page.getByRole('alert').getByText(/field scrape_intervall not found/).waitFor();
  reload(changed, cluster.nodes);
  await page.getByText('scrape_interval: 7s').waitFor();
  await page.locator('main .notice').waitFor({ state: 'detached' });
  await close(page);
});

test('a role sees only the actions that it may take', async (t) => {
  const [web, nodes] = await freePorts(2);
  const node = new Node('roles', dir, [
    `--storage.tsdb.path=${path.join(dir, 'roles')}`, `--web.listen-address=127.0.0.1:${web}`, `--cluster.listen-address=127.0.0.1:${nodes}`,
    '--web.enable-admin-api', ...secureFlags(dir),
  ]);
  node.start();
  t.after(() => node.kill());
  await until('the node is ready', async () => (await fetch(`https://127.0.0.1:${web}/-/ready`)).ok);
  // The browser sends the password only after a challenge.
  const page = await openIsolated(`https://127.0.0.1:${web}/query`, { ignoreHTTPSErrors: true, httpCredentials: admin });
  for (const where of ['tsdb-status', 'backfill', 'cluster']) {
    await navigate(page, where);
    await page.getByText('Requires the role admin.').first().waitFor();
    assert.deepEqual(await page.getByRole('button', { name: /Preview|Clean|Create|Check|Start|Backfill/ }).allInnerTexts(), [], where);
  }
  await button(page, 'Sign in').click();
  assert.match(await act(page, 'Create snapshot', 'Create'), /^notice ok/);
  await close(page);
});

test('with a node down, no action ends in green, and a node that has returned is not removed', async () => {
  const down = await bystander();
  await down.kill();
  const page = await open('cluster');
  await button(page, 'Remove node').waitFor();
  assert.match(await act(page, 'Create snapshot', 'Create'), new RegExp(`^notice warn: .*Created snapshot.*${down.name}`, 's'));
  assert.match(await act(page, 'Check consistency', 'Run check'), new RegExp(`^notice warn: .*Node ${down.name} was not checked`, 's'));

  await navigate(page, 'tsdb-status');
  await page.getByLabel('Selectors').fill('app_requests_total{code="500"}');
  await button(page, 'Preview').click();
  await button(page, 'Delete').click();
  await page.getByText(/^Deleted \d/).waitFor();
  await button(page, 'Clean tombstones').click();
  await button(page, 'Clean').click();
  await page.getByRole('region', { name: 'Clean tombstones' }).locator('.notice.warn', { hasText: 'still on disk' }).waitFor();

  await navigate(page, 'cluster');
  await page.getByText('2 of 3 nodes agree. 1 is unreachable.').waitFor();
  await button(page, 'Remove node').click();
  await page.getByRole('dialog').getByText('Two voters will remain, and they tolerate no failure').waitFor();
  await editResponses(page, '/cluster', (data) => (data.reachable_voters = 1));
  await page.getByRole('dialog').getByText('This needs a quorum').waitFor();
  assert.ok(await button(page, `Remove ${down.name}`).isDisabled());
  await page.unrouteAll({ behavior: 'wait' });
  down.start();
  await healthy(page);
  await button(page, `Remove ${down.name}`).click();
  await page.getByRole('dialog').getByText(`node ${down.name} is running, so it was not removed`).waitFor();
  assert.equal((await cluster.api(follower, '/cluster')).voters, 3);
  await close(page);
});

test('the leadership history shows an outage that frozen nodes have missed', async () => {
  const first = await cluster.leader(follower);
  const witness = cluster.nodes.find((n) => n !== first);
  first.process.kill('SIGSTOP');
  const second = await until('another node leads', async () => {
    const leader = await cluster.leader(witness);
    return leader !== first && leader;
  });
  const third = cluster.nodes.find((n) => n !== first && n !== second);
  await until('the third node follows', async () => (await cluster.leader(third)) === second);
  second.process.kill('SIGSTOP');
  const frozenAt = Date.now();
  await until('the third node has noticed', async () => !(await cluster.api(third, '/cluster')).leader);
  const seconds = Math.floor((Date.now() - frozenAt) / 1000);
  for (const n of [first, second]) n.process.kill('SIGCONT');
  const page = await open(`${first.url}/cluster`);
  await healthy(page);
  const history = await page.locator('.elections').innerText();
  // The newest period comes first, so this is the outage after the second election.
  const [, outage] = new RegExp(`no leader\\s+for ([\\d.]+)s\\s+[-\\d: ]+\\s+${second.name} elected leader`).exec(history) ?? [];
  assert.ok(Number(outage) >= seconds, history);
  await close(page);
});

test('when the node of a page dies, nothing stays green, and no action stays enabled', async () => {
  const page = await open('targets');
  await until('the page has green', async () => (await greenElements(page)).length);
  await page.route('**/api/v1/**', (route) => route.abort());
  await pollNow(page);
  await page.getByText('is unreachable.').first().waitFor();
  assert.deepEqual(await greenElements(page), []);
  await page.unroute('**/api/v1/**');

  await navigate(page, 'cluster');
  await healthy(page);
  await button(page, 'Delete').first().waitFor();
  await follower.kill();
  await page.getByText('The state of the cluster is unknown.').waitFor();
  assert.doesNotMatch(await page.locator('main').innerText(), /healthy/);
  assert.deepEqual(await greenElements(page), []);
  assert.deepEqual(await page.locator('main button:enabled:not(.link, th *)').allInnerTexts(), []);
  follower.start();
  await healthy(page);
  assert.ok(await button(page, 'Create snapshot').isEnabled());
  await close(page);
});

test('after a removal, the cluster warns of its two voters, and the node says only that it was removed', async () => {
  const removed = await bystander();
  assert.ok((await fetch(`${follower.url}/api/v1/admin/cluster/remove_peer?id=${removed.name}`, { method: 'POST' })).ok);
  const page = await open('cluster');
  await page.locator('.health.warn').getByText('The cluster has only two voters and needs both').waitFor();
  await page.goto(`${removed.url}/cluster`);
  await page.getByText('This node was removed from the cluster').waitFor();
  assert.doesNotMatch(await page.locator('body').innerText(), /leader|paused|quorum/i);
  await close(page);
});
