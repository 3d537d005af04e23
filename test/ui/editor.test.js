// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Tests the Query page's editor, its Explain tab and its URLs.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { until } from './cluster.js';
import { accessible, close, cluster, follower, navigate, open, openIsolated, param, prefix, query, setUp, type } from './suite.js';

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
odd{v="say \"it's\" (1)"} 1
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

test('a label can be completed before its bracket is closed', async () => {
  const page = await open('query');
  await emptyEditor(page);
  await type(page, 'sum(temp) by (');
  await page.keyboard.press('Delete');
  await page.keyboard.press('Control+Space');
  await list(page).getByRole('option', { name: 'room' }).click();
  assert.equal(await text(page), 'sum(temp) by (room');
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
      for (let i = 0; i < after.length; i++) await page.keyboard.press('ArrowLeft');
    }
    await type(page, after ? before.slice(-2) : before);
    await complete(page, label);
    assert.equal(await text(page), expected);
    assert.ok(await cluster.api(follower, `/format_query?query=${encodeURIComponent(expected)}`), expected);
  }
  await close(page);
});

test('Explain shows the error of a failing join, and the series that cause it', async () => {
  const page = await open('query');
  // A series is given by its name and its values of code, inst and ver.
  const brief = (s) => [/^\w+/.exec(s)[0], ...[...s.matchAll(/(?:code|inst|ver)="(\w+)"/g)].map((m) => m[1])].join(' ');
  const builds = ['build a 1', 'build a 2'];
  const requests = (...codes) => codes.map((code) => `req ${code} a`);
  for (const [expr, expected] of [
    ['req * on(inst) group_left(ver) build', { 'on the right': builds }],
    ['sum(build * on(inst) group_right(ver) req) + 1', { 'on the left': builds }],
    ['req{inst="b"} * on(inst) group_left build', { 'on the right': builds }],
    ['build * on(inst) owner', { 'on the left': builds }],
    ['req{code=~"5.."} / on(inst) build', { 'on the left': requests(500, 503), 'on the right': builds }],
    ['req * on(inst) group_left(code) owner', { 'in the result': requests(200, 404, 500, 503) }],
    ['owner > on(inst) group_right(code) req{code=~"5.."}', { 'in the result': requests(500, 503) }],
    ['{__name__=~"req|owner",inst="b"} + on(__name__) {__name__=~"req|owner",inst="b"}', { 'in the result': ['owner y b', 'req 200 b'] }],
  ]) {
    const { error } = await (await fetch(`${follower.url}/api/v1/query?query=${encodeURIComponent(expr)}`)).json();
    await navigate(page, query({ expr, tab: 'explain' }));
    await page.getByRole('alert').filter({ hasText: 'Error executing query' }).getByText(error).waitFor();
    for (const [where, series] of Object.entries(expected)) {
      const shown = page.getByRole('region', { name: `Duplicate series ${where}` }).locator('.series');
      await shown.first().waitFor();
      assert.deepEqual((await shown.allInnerTexts()).map(brief).sort(), series, expr);
    }
    assert.equal(await page.getByRole('region', { name: 'Duplicate series' }).count(), Object.keys(expected).length, expr);
    assert.equal(await page.getByText(/\d matched/).count(), 0, expr);
  }
  await accessible(page, 'a failing join');
  await close(page);
});

test('Explain finds no error in a valid join or range selector', async () => {
  const page = await open(query({ expr: 'req * on(inst) group_left owner', tab: 'explain' }));
  await page.getByText('2 matched').waitFor();
  assert.equal(await page.getByRole('alert').count(), 0);
  await navigate(page, query({ expr: '{job="app"}[5m]', tab: 'explain' }));
  await page.locator('.costs').getByText(/^\d+ series$/).waitFor();
  assert.equal(await page.getByRole('alert').count(), 0);
  await close(page);
});

test('the result or error of an earlier run does not pass for the current one', async () => {
  const page = await open(query({ expr: 'temp', tab: 'table' }));
  const execute = () => page.getByRole('button', { name: 'Execute' }).click();
  await result(page).waitFor();
  const held = [];
  await page.route('**/api/v1/query', (route) => held.push(route));
  const nextRequest = () => until('a query is sent', () => held.shift());

  await execute();
  await page.getByText('Running… The previous result is shown.').waitFor();
  await (await nextRequest()).abort();
  await page.getByText('Connection failed').waitFor();
  assert.equal(await result(page).count(), 0);
  await execute();
  await page.getByText('Running…', { exact: true }).waitFor();
  assert.equal(await page.getByText('Connection failed').count(), 0);
  await (await nextRequest()).continue();
  await result(page).waitFor();
  await page.unrouteAll();

  await page.route('**/parse_query', (route) => route.abort());
  await page.getByRole('tab', { name: 'Explain' }).click();
  await page.getByText('Connection failed').waitFor();
  await page.unrouteAll();
  await execute();
  await page.getByRole('button', { name: /temp.*2 series/ }).waitFor();
  await close(page);
});

test('a formatting error goes when the expression is corrected', async () => {
  const page = await open('query');
  await emptyEditor(page);
  await type(page, 'sum()');
  await page.getByRole('button', { name: 'Format' }).click();
  await page.getByText('Error formatting query').waitFor();
  await page.locator('.cm-content').click();
  await page.keyboard.press('ArrowLeft');
  await type(page, 'up');
  assert.equal(await page.getByText('Error formatting query').count(), 0);
  await close(page);
});

test('a new query takes the keys that follow', async () => {
  const page = await open(query({ expr: 'up' }));
  await page.getByRole('button', { name: 'Add query' }).click();
  // Outside of an editor, "n" and "g a" are shortcuts.
  await type(page, 'nogauge');
  await page.keyboard.press('Enter');
  await page.getByRole('region', { name: 'Query 2' }).getByText('Empty query result').waitFor();
  const params = new URL(page.url()).searchParams;
  assert.deepEqual([0, 1, 2].map((i) => params.get(`g${i}.expr`)), ['up', 'nogauge', null]);
  await close(page);
});

test('tabs share the query history and the settings', async () => {
  const first = await openIsolated('query');
  const second = await first.context().newPage();
  await second.goto(first.url());
  for (const [page, expr] of [[second, 'temp'], [first, 'owner'], [second, 'build']]) {
    await emptyEditor(page);
    await type(page, expr);
    await page.keyboard.press('Enter');
    await result(page).waitFor();
  }
  await first.getByTitle('Query history').click();
  await first.locator('.history').getByText('build').waitFor();
  assert.deepEqual(await first.locator('.history li').allInnerTexts(), ['build', 'owner', 'temp']);

  await second.getByTitle('Settings').click();
  await second.getByLabel('Dark').check();
  await first.locator('html[data-theme=dark]').waitFor();
  await close(first);
});

test('links from Prometheus and Grafana keep their range and step', async () => {
  const page = await open('about:blank');
  const end = Date.UTC(2026, 0, 31, 14, 0) / 1000;
  const graph = 'g0.expr=time()&g0.range_input=7200s&g0.end_input=2026-01-31%2014%3A00';
  for (const [link, step] of [
    [`graph?${graph}&g0.tab=0&g0.step_input=2m`, 120],
    [`graph/?${graph}&g0.tab=0&g0.stacked=0&g0.step_input=60`, 60],
    [`query?${graph}&g0.tab=graph&g0.step_input=60&g0.res_type=fixed&g0.res_step=300`, 300],
  ]) {
    const [request] = await Promise.all([page.waitForRequest('**/query_range'), page.goto(`${follower.url}/${link}`)]);
    const sent = request.postDataJSON();
    assert.deepEqual([sent.start, sent.end, sent.step].map(Number), [end - 7200, end, step], link);
    assert.equal(new URL(page.url()).pathname, `${prefix}/query`);
  }
  await close(page);
});

test("one metric's labels and values do not replace those of all metrics", async () => {
  const page = await open('query');
  await emptyEditor(page);
  // All steps use one editor, because each editor has a cache of its own.
  for (const [typed, option] of [['up{', 'job'], ['sum by (ro', 'room'], ['req{code="', '404'], ['{code="', 'x']]) {
    await page.keyboard.press('ControlOrMeta+a');
    await page.keyboard.press('Backspace');
    await type(page, typed);
    await page.keyboard.press('Control+Space');
    await list(page).getByRole('option', { name: option, exact: true }).waitFor();
  }
  await close(page);
});

test('Tab accepts a completion, and moves the focus if there is none', async () => {
  const page = await open('query');
  for (const [keys, expected] of [[['Tab'], 'attic'], [['ArrowDown', 'ArrowDown', 'Tab'], 'hall']]) {
    await emptyEditor(page);
    await type(page, 'temp{room="');
    await page.keyboard.press('Control+Space');
    await list(page).getByText('hall').waitFor();
    for (const key of keys) await page.keyboard.press(key);
    assert.equal(await text(page), `temp{room="${expected}"}`);
  }
  await page.keyboard.press('Tab');
  assert.equal(await page.locator(':focus').textContent(), 'Execute');
  await close(page);
});

test('a completed value selects its series, in every kind of string and in a regular expression', async () => {
  const page = await open('query');
  for (const [typed, closing] of [["odd{v='", "'}"], ['odd{v="', '"}'], ['odd{v=`', '`}'], ["odd{v=~'", "'}"]]) {
    await emptyEditor(page);
    await page.keyboard.insertText(typed + closing);
    for (let i = 0; i < closing.length; i++) await page.keyboard.press('ArrowLeft');
    await type(page, 'say');
    await complete(page, `say "it's" (1)`);
    const expr = await text(page);
    const found = await cluster.api(follower, `/query?query=${encodeURIComponent(expr)}`);
    assert.equal(found?.result.length, 1, expr);
  }
  await close(page);
});

test('Format keeps the comments around an expression, and refuses to delete one inside it', async () => {
  const page = await open(query({ expr: '# all\nsum(up)by(job) # by job' }));
  const lines = () => page.locator('.cm-line').allTextContents();
  await page.locator('.cm-content').waitFor();
  await page.getByRole('button', { name: 'Format' }).click();
  await page.locator('.cm-content').getByText('sum by (job)').waitFor();
  assert.deepEqual(await lines(), ['# all', 'sum by (job) (up) # by job']);

  await navigate(page, query({ expr: 'up # first\n+up' }));
  await page.getByRole('button', { name: 'Format' }).click();
  await page.getByRole('alert').getByText('would delete the comment "# first"').waitFor();
  await page.locator('.cm-content').waitFor();
  assert.deepEqual(await lines(), ['up # first', '+up']);
  await close(page);
});

test('Explain finds the time at which a graph fails, and the series at that time', async () => {
  const failsAt = Date.UTC(2024, 0, 1, 0, 30) / 1000;
  const version = (v) => `label_replace(vector(1), "ver", "${v}", "", "")`;
  const expr = `vector(1) * on () group_left (ver) (${version('old')} or ${version('new')} and on () vector(time()) >= ${failsAt} < ${failsAt + 60})`;
  const page = await open(query({ expr, tab: 'graph', end_input: '2024-01-01 01:00:00' }));
  await page.getByText('Error executing query').waitFor();
  await page.getByRole('tab', { name: 'Explain' }).click();
  await page.getByText('first fails at 2024-01-01 00:30:00').waitFor();
  await page.getByRole('alert').getByText('found duplicate series').waitFor();
  const duplicates = page.getByRole('region', { name: 'Duplicate series on the right' }).locator('.series');
  await duplicates.first().waitFor();
  assert.deepEqual((await duplicates.allInnerTexts()).sort(), ['{ver="new"}', '{ver="old"}']);
  assert.equal(await page.getByRole('textbox', { name: 'Evaluation time' }).inputValue(), '2024-01-01 00:30:00');

  await page.getByRole('button', { name: 'Explain the end of the range' }).click();
  await page.getByText('1 matched').waitFor();
  assert.equal(await page.getByRole('textbox', { name: 'Evaluation time' }).inputValue(), '2024-01-01 01:00:00');
  await close(page);
});

test('Explain shows its evaluation time, which can be reset', async () => {
  const page = await open(query({ expr: 'temp', tab: 'explain', end_input: '2024-01-01 01:00:00' }));
  await page.getByRole('button', { name: /temp.*0 series/ }).waitFor();
  assert.equal(await page.getByRole('textbox', { name: 'Evaluation time' }).inputValue(), '2024-01-01 01:00:00');
  await page.getByRole('button', { name: 'now', exact: true }).click();
  await page.getByRole('button', { name: /temp.*2 series/ }).waitFor();
  await close(page);
});
