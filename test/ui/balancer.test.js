// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Visits every page through the shipped HAProxy configuration, under a path prefix, while nodes fail.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import path from 'node:path';
import { after, test } from 'node:test';
import { freePorts, until } from './cluster.js';
import { close, cluster, greenElements, navigate, open, pages, prefix, query, setUp, type } from './suite.js';

let haproxy, url;

setUp(async () => {
  const [listen, monitoring] = await freePorts(2);
  const env = {
    ...process.env,
    ...Object.fromEntries(cluster.nodes.map((n, i) => [`DEUCALION_NODE${i + 1}`, new URL(n.url).host])),
    DEUCALION_LISTEN: `127.0.0.1:${listen}`,
    DEUCALION_MONITORING: `127.0.0.1:${monitoring}`,
    DEUCALION_PREFIX: prefix,
    DEUCALION_NO_DNS: '1',
    PATH: `${process.env.PATH}:/usr/sbin`,
  };
  haproxy = spawn('haproxy', ['-db', '-f', path.join(import.meta.dirname, '../../deploy/compose/haproxy.cfg')], { env, stdio: 'ignore' });
  url = `http://127.0.0.1:${listen}${prefix}`;
  await until('the alert fires', () => cluster.notified.length > 0);
  await until('HAProxy is ready', async () => (await fetch(`${url}/-/ready`)).ok);
});
after(() => haproxy?.kill());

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
  const page = await open(`${url}/`);
  assert.equal(page.url(), `${url}/query`);
  await page.locator('.cm-content').click();
  await type(page, 'sum(app_build_info) * 42');
  await page.keyboard.press('Enter');
  await page.getByRole('region', { name: 'Result' }).getByText('42', { exact: true }).waitFor();
  await visitAll(page, hasNoErrors);
  await close(page);
});

test('with a node down, every page works, and the header warns', async () => {
  const old = await cluster.leader();
  await old.kill();
  await until('another node leads', async () => (await cluster.leader()) !== old);
  await until('the new leader evaluates rules', async () => (await fetch(`${url}/api/v1/rules`)).ok);
  const page = await open(`${url}/query`);
  await page.locator('.cluster-indicator.warn').waitFor();
  await visitAll(page, hasNoErrors);
  await close(page);
});

test('without a quorum, every page says so, and queries show local data', async () => {
  await (await cluster.leader()).kill();
  const page = await open(`${url}/query`);
  await page.locator('.cluster-indicator.bad', { hasText: 'No leader' }).waitFor();
  const survivor = cluster.nodes.find((n) => !n.process.signalCode);
  await until('the node is an island', async () => (await cluster.api(survivor, '/cluster')).nodes.some((n) => n.island?.since));
  await visitAll(page, async (where, errors) => {
    for (const error of errors) assert.match(error, /quorum|leader/, where);
    assert.equal(await page.locator('.cluster-indicator.bad').count(), 1, where);
    if (where === 'cluster') assert.deepEqual(await greenElements(page), []);
  });
  await navigate(page, query({ expr: 'app_build_info offset 1s or vector(1)', tab: 'table' }));
  await page.getByRole('region', { name: 'Result' }).waitFor();
  await page.locator('main .notice.warn', { hasText: /quorum|island/i }).first().waitFor();
  await close(page);
});
