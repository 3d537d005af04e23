// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Tests the way from an expensive query to its deny rule, and the pages that must work despite the rule.
import assert from 'node:assert/strict';
import { afterEach, test } from 'node:test';
import { until } from './cluster.js';
import { accessible, close, cluster, follower, navigate, open, setUp } from './suite.js';

setUp();

const post = (node, path, params) => fetch(`${node.url}/api/v1${path}`, { method: 'POST', body: new URLSearchParams(params) });
const ask = async (node, query) => (await post(node, '/query', { query })).status;

async function deny(params) {
  assert.equal((await post(follower, '/admin/deny_rules/add', params)).status, 200);
}

afterEach(async () => {
  for (const { id } of await cluster.api(follower, '/status/deny_rules')) await post(follower, '/admin/deny_rules/remove', { id });
});

test('Deny refuses a long query that another node has run, and lists what the rule matches', async () => {
  const hosts = Array.from({ length: 300 }, (_, i) => String.raw`web\\-${i}\\.example\\.org:9100`).join('|');
  const offender = `sum by (job) (\n  rate(orders_total{instance=~"${hosts}"}[30d])\n)`;
  const leader = await cluster.leader();
  assert.equal(await ask(leader, offender), 200);
  const page = await open('queries');
  await page.getByRole('row', { name: /orders_total/ }).getByRole('button', { name: 'Deny' }).click();
  const dialog = page.getByRole('dialog');
  await dialog.getByRole('button', { name: 'Deny query' }).click();
  await dialog.getByText('It matches 1 recent query.').waitFor();
  assert.match(await dialog.getByRole('listitem').innerText(), /orders_total[^]*1 execution,/);
  await accessible(page, 'the outcome of a deny rule');
  assert.equal(await ask(leader, offender), 422);
  assert.equal(await ask(leader, offender.replace('30d', '5m')), 200);
  await dialog.getByRole('link', { name: 'Show the rules' }).click();
  await page.getByRole('row', { name: /orders_total.*1 query refused/ }).waitFor();
  await close(page);
});

test('the effect of a rule is the count of all nodes, even if the rule matches the name of its metric', async () => {
  await deny({ pattern: '_total' });
  for (const node of cluster.nodes) assert.equal(await ask(node, 'orders_total'), 422);
  const page = await open('deny-rules');
  await page.getByRole('row', { name: /_total.*3 queries refused/ }).waitFor();
  await accessible(page, 'deny rules');
  await close(page);
});

test('an administrator sees the cardinality of a metric whose queries are denied', async () => {
  await until('the metric is stored', async () => (await cluster.api(follower, '/series?match[]=app_requests_total')).length);
  await deny({ pattern: 'app_requests_total' });
  const page = await open('cardinality?metric=app_requests_total');
  await page.getByRole('region', { name: 'Labels' }).getByRole('link', { name: 'code' }).waitFor();

  await navigate(page, 'explore?metric=app_requests_total');
  await page.getByText('blocks the list of labels').waitFor();
  await page.getByText('query refused by deny rule').waitFor();
  assert.equal(await page.getByRole('button', { name: 'Retry' }).count(), 0);
  await close(page);
});
