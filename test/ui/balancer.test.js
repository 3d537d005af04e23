// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Visits every page through the shipped HAProxy configuration, with TLS on both sides, passwords and
// a path prefix, while nodes fail.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { after, test } from 'node:test';
import { admin, freePorts, until } from './cluster.js';
import { close, cluster, dir, greenElements, navigate, openIsolated, pages, prefix, query, setUp, type } from './suite.js';

let haproxy, url;

setUp(async () => {
  const [listen, monitoring] = await freePorts(2);
  const certificate = path.join(dir, 'cert.pem');
  const withKey = path.join(dir, 'haproxy.pem');
  writeFileSync(withKey, readFileSync(certificate, 'utf8') + readFileSync(path.join(dir, 'key.pem'), 'utf8'));
  const env = {
    ...process.env,
    ...Object.fromEntries(cluster.nodes.map((n, i) => [`DEUCALION_NODE${i + 1}`, new URL(n.url).host])),
    DEUCALION_LISTEN: `127.0.0.1:${listen}`,
    DEUCALION_MONITORING: `127.0.0.1:${monitoring}`,
    DEUCALION_LISTEN_CERT: withKey,
    DEUCALION_NODE_CA: certificate,
    DEUCALION_PREFIX: prefix,
    DEUCALION_NO_DNS: '1',
    PATH: `${process.env.PATH}:/usr/sbin`,
  };
  haproxy = spawn('haproxy', ['-db', '-f', path.join(import.meta.dirname, '../../deploy/compose/haproxy.cfg')], { env, stdio: 'ignore' });
  url = `https://127.0.0.1:${listen}${prefix}`;
  await until('the alert fires', () => cluster.notified.length > 0);
  await until('HAProxy is ready', async () => (await fetch(`${url}/-/ready`)).ok);
}, { secure: true });
after(() => haproxy?.kill());

/** The browser sends the password only after a challenge, so the page begins as an anonymous user. */
const open = (where) => openIsolated(`${url}/${where}`, { ignoreHTTPSErrors: true, httpCredentials: admin });
const button = (scope, name) => scope.getByRole('button', { name, exact: true });
const noticesOf = (page) => page.locator('main .notice').allInnerTexts();

/** Opens each page, waits until it has loaded, and calls check with its name and its errors. */
async function visitAll(page, check) {
  for (const [where, name] of Object.entries(pages)) {
    await navigate(page, where);
    await page.getByRole('heading', { level: 1, name, exact: true }).waitFor({ state: 'attached' });
    await until(`${where} has loaded`, async () => (await page.getByText('Loading…').count()) === 0);
    await check(where, await page.locator('main .notice.bad').allInnerTexts());
  }
}

const hasNoErrors = (where, errors) => assert.deepEqual(errors, [], where);

test('every page works, and a typed query runs', async () => {
  const page = await open('');
  assert.equal(page.url(), `${url}/query`);
  await page.locator('.cm-content').click();
  await type(page, 'sum(app_build_info) * 42');
  await page.keyboard.press('Enter');
  await page.getByRole('region', { name: 'Result' }).getByText('42', { exact: true }).waitFor();
  await visitAll(page, hasNoErrors);
  await close(page);
});

test('a reader signs in, and takes a snapshot', async () => {
  const page = await open('cluster');
  await page.getByText('Requires the role admin.').waitFor();
  assert.equal(await button(page, 'Create snapshot').count(), 0);
  await button(page, 'Sign in').click();
  await button(page, 'Create snapshot').click();
  await button(page, 'Create').click();
  const [, name] = /Created snapshot (\S+)\./.exec(await page.getByRole('dialog').locator('.notice.ok').innerText());
  await button(page, 'Close').click();
  await page.getByRole('row', { name: `${name} kept n1, n2, n3` }).waitFor();
  await close(page);
});

test('a canceled password prompt is not repeated, and the page offers to sign in', async () => {
  // Playwright cancels a prompt once its password has been refused.
  const page = await openIsolated('about:blank', { ignoreHTTPSErrors: true, httpCredentials: { ...admin, password: 'wrong' } });
  const prompts = [];
  page.on('response', (r) => r.status() === 401 && prompts.push(new URL(r.url()).pathname));
  await page.clock.install();
  await page.goto(`${url}/queries`);
  await page.getByText('This page needs the role admin').waitFor();
  for (let i = 0; i < 3; i++) {
    await until('the status is polled', () => Promise.all([page.waitForResponse('**/api/v1/cluster', { timeout: 5000 }), page.clock.fastForward(11_000)]));
  }
  assert.deepEqual(prompts, [`${prefix}/api/v1/status/active_queries`]);
  await page.context().setHTTPCredentials(admin);
  await button(page, 'Sign in').click();
  await page.getByRole('region', { name: 'Top queries' }).waitFor();
  await close(page);
});

test('with a node down, every page works, and the header warns', async () => {
  const old = await cluster.leader();
  await old.kill();
  await until('another node leads', async () => (await cluster.leader()) !== old);
  await until('the new leader evaluates rules', async () => (await fetch(`${url}/api/v1/rules`)).ok);
  const page = await open('query');
  await page.locator('.cluster-indicator.warn').waitFor();
  await visitAll(page, hasNoErrors);

  await navigate(page, 'queries');
  await page.getByRole('region', { name: 'Top queries' }).waitFor();
  assert.deepEqual(await noticesOf(page), [`missing the queries of node ${old.name}: no response\nDetails`]);
  await page.getByText('Details').click();
  await page.getByText(/dial tcp/).waitFor();
  await close(page);
});

test('without a quorum, every page says so once, and queries show local data', async () => {
  await (await cluster.leader()).kill();
  const page = await open('query');
  await page.locator('.cluster-indicator.bad', { hasText: 'No leader' }).waitFor();
  const survivor = cluster.nodes.find((n) => !n.process.signalCode);
  await until('the node is an island', async () => (await cluster.api(survivor, '/cluster')).nodes.some((n) => n.island?.since));
  await visitAll(page, async (where, errors) => {
    for (const error of errors) assert.match(error, /quorum|leader/, where);
    const aboutQuorum = (await noticesOf(page)).filter((text) => /quorum|majority|island/i.test(text));
    assert.ok(aboutQuorum.length <= 1, `${where}: ${aboutQuorum.join('\n')}`);
    assert.equal(await page.locator('.cluster-indicator.bad').count(), 1, where);
    if (where === 'cluster') assert.deepEqual(await greenElements(page), []);
  });
  const panel = query({ expr: 'app_build_info offset 1s or vector(1)', tab: 'table' });
  await navigate(page, `${panel}&g1.expr=up&g1.tab=table`);
  await page.getByRole('region', { name: 'Result' }).nth(1).waitFor();
  assert.deepEqual((await noticesOf(page)).map((text) => text.split('\n')[0]), [`No quorum: this is the local data of ${survivor.name}.`]);
  await close(page);
});
