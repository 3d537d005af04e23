// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Tests the Query page's editor, its Explain tab and its URLs.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { until } from './cluster.js';
import { close, cluster, follower, navigate, open, param, setUp, type } from './suite.js';

const metrics = String.raw`temp{room="hall"} 20
temp{room="attic"} 30
{"my.dotted.metric","host.name"="h1",shelf="a\nb"} 7
{"größe"} 8
req{inst="a",code="200"} 1
req{inst="a",code="404"} 1
req{inst="a",code="500"} 1
req{inst="a",code="503"} 1
req{inst="b",code="200"} 1
build{inst="a",ver="1"} 1
build{inst="a",ver="2"} 1
build{inst="b",ver="1"} 1
owner{inst="a",code="x"} 1
owner{inst="b",code="y"} 1
`;

setUp(async () => {
  cluster.moreMetrics = metrics;
  await until('the metrics are stored', async () => (await cluster.api(follower, '/query?query=owner')).result.length);
});

const text = (page) => page.locator('.cm-content').innerText();
const result = (page) => page.getByRole('region', { name: 'Result' });
const list = (page) => page.locator('.cm-tooltip-autocomplete:not(.cm-tooltip-autocomplete-disabled)');

/** Shows an empty Query page, and focuses its editor. */
async function emptyEditor(page) {
  await navigate(page, 'query');
  await page.locator('.cm-content').click();
}

/** Chooses the best completion with the keyboard, once it is the expected one. */
async function complete(page, label) {
  await list(page).locator('li:first-child').getByText(label, { exact: true }).first().waitFor();
  await page.keyboard.press('ArrowDown');
  await page.keyboard.press('Enter');
}

test('Enter runs the query as typed', async () => {
  const page = await open('query');
  for (const expr of ['sum(up)', 'up', 'sum(temp) by (room)', 'temp{room="hall"}', 'temp[1m]', 'temp > 1']) {
    await emptyEditor(page);
    await type(page, expr);
    if (expr === 'up') await list(page).waitFor();
    await page.keyboard.press('Enter');
    assert.equal(await text(page), expr);
    await result(page).waitFor();
    assert.equal(param(page, 'expr'), expr);
    assert.equal(await list(page).count(), 0);
  }
  await close(page);
});

test('Enter inserts a chosen completion, and Escape closes the list before it leaves the editor', async () => {
  const page = await open('query');
  await emptyEditor(page);
  await type(page, 'app_build_i');
  await complete(page, 'app_build_info');
  assert.equal(await text(page), 'app_build_info');
  assert.equal(param(page, 'expr'), null);

  await type(page, '{');
  await list(page).waitFor();
  await page.keyboard.press('Escape');
  await list(page).waitFor({ state: 'detached' });
  assert.ok(await page.locator('.cm-content').evaluate((e) => e === document.activeElement));
  await page.keyboard.press('Escape');
  assert.ok(await page.locator('.cm-content').evaluate((e) => e !== document.activeElement));
  await close(page);
});

test('a completed name is quoted where PromQL requires it', async () => {
  const page = await open('query');
  const metric = 'my.dotted.metric';
  // The cursor is at the bar when the completion is chosen.
  for (const [typed, label, expected] of [
    ['my|', metric, `{"${metric}"}`],
    ['sum(my.dot|', metric, `sum({"${metric}"})`],
    ['1 + grö|', 'größe', '1 + {"größe"}'],
    ['my.|{job="app"}', metric, `{"${metric}", job="app"}`],
    ['{my.d|', metric, `{"${metric}"}`],
    ['{"my.d|', metric, `{"${metric}"}`],
    [`{"${metric}", host.|="h1"}`, 'host.name', `{"${metric}", "host.name"="h1"}`],
    [`{"${metric}", "ho|"="h1"}`, 'host.name', `{"${metric}", "host.name"="h1"}`],
    ['{"host.name"="h|', 'h1', '{"host.name"="h1"}'],
    ['{shelf="a|', 'a b', String.raw`{shelf="a\nb"}`],
    ['sum by (host.n|) (up)', 'host.name', 'sum by ("host.name") (up)'],
    ['up + on ("host|") up', 'host.name', 'up + on ("host.name") up'],
  ]) {
    const [before, after] = typed.split('|');
    await emptyEditor(page);
    if (after) {
      await page.keyboard.insertText(before.slice(0, -2) + after);
      for (const _ of after) await page.keyboard.press('ArrowLeft');
    }
    await type(page, after ? before.slice(-2) : before);
    await complete(page, label);
    assert.equal(await text(page), expected);
    assert.ok(await cluster.api(follower, `/format_query?query=${encodeURIComponent(expected)}`), expected);
  }
  await close(page);
});
