// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Tests the Alerts, Rules, Explore and Backfill pages, the filters, and the lists that are cut.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { until } from './cluster.js';
import { layoutFaults } from './layout.js';
import { accessible, close, cluster, editResponses, follower, navigate, open, param, pollNow, query, setUp, type } from './suite.js';

const lines = (n, line) => Array.from({ length: n }, (_, i) => line(i + 1));

const metrics = [
  ...lines(200, (i) => `disk_full{disk="d${i}"} 1`),
  'process_stuck{command="java -jar app.jar"} 1',
  'process_stuck{command="java"} 1',
  ...lines(1001, (i) => `wide{id="${i}"} 1`),
  '# TYPE open_count gauge',
  'open_count 7',
  '# TYPE latency summary',
  'latency{quantile="0.5"} 1',
  'latency_count 2',
  'latency_sum 2',
  'untyped_total 3',
];

const alert = (name, expr, severity, more) => ({ alert: name, expr, labels: { severity }, ...more });
const runbook_url = 'https://runbooks.example.com/process';
const longText = `${'Look at the process. '.repeat(150)}Then restart it.`;
const rules = [
  alert('Chatter', 'vector(1 / 3000)', 'info'),
  alert('DiskFull', 'disk_full', 'warning', { annotations: { description: 'Free some space.', summary: 'Disk {{ $labels.disk }} is full.' } }),
  alert('DiskSlow', 'vector(1) > 2', 'warning', { annotations: { summary: 'The disk is sluggish.' } }),
  alert('Waiting', 'vector(1)', 'critical', { for: '1h' }),
  alert('Website', 'vector(1)', 'critical', { annotations: { summary: 'https://shop.example.com is unreachable.' } }),
  { alert: 'ProcessStuck', expr: 'sum by (command) (process_stuck)', annotations: { summary: 'A process hangs.', description: longText, runbook_url } },
  alert('Broken', 'process_stuck + on () process_stuck', 'critical'),
];

setUp(async () => {
  cluster.moreMetrics = `${metrics.join('\n')}\n`;
  const body = JSON.stringify({ name: 'on-call', interval: '1s', rules });
  await until('the rules are stored', async () => (await fetch(`${follower.url}/config/v1/rules/test`, { method: 'POST', body })).ok);
  await until('the rules have seen the metrics', async () => {
    const { groups } = await cluster.api(follower, '/rules?type=alert');
    const rule = Object.fromEntries(groups.flatMap((g) => g.rules).map((r) => [r.name, r]));
    return rule.DiskFull.alerts.length === 200 && rule.ProcessStuck.alerts.length && rule.AppRunning.alerts.length && rule.Broken.health === 'err';
  });
});

/** Waits until the elements have the expected texts. */
async function shows(locator, expected) {
  await until('the page shows the expected texts', async () => (assert.deepEqual(await locator.allTextContents(), expected), true), 20_000);
}

/** Replaces the text of the page's filter, key by key. */
async function filter(page, text) {
  await page.getByRole('searchbox').first().fill('');
  await type(page, text);
}

const titles = (page) => page.locator('article h2');
const card = (page, name) => page.getByRole('article', { name, exact: true });
const stateButton = (page, name) => page.getByRole('group', { name: 'State' }).getByRole('button', { name });

test('alerts come worst first, in a stable order, and a large rule hides no other', async () => {
  const page = await open('alerts');
  await shows(titles(page), ['AppRunning', 'Website', 'DiskFull', 'ProcessStuck', 'Chatter', 'Waiting']);
  const disks = card(page, 'DiskFull');
  const summaries = (n) => lines(n, (i) => `Disk d${i} is full.`);
  await shows(disks.locator('.instance .summary'), summaries(5));
  const next = await card(page, 'ProcessStuck').boundingBox();
  assert.ok(next.y < 800, `the next rule is ${next.y} pixels down`);
  await accessible(page, 'alerts');
  for (const width of [1280, 390]) {
    await page.setViewportSize({ width, height: 800 });
    assert.deepEqual(await layoutFaults(page), []);
  }

  await disks.getByText('Showing 5 of 200 alerts.').getByRole('button', { name: 'Show all' }).click();
  await disks.getByRole('button', { name: '100 more' }).or(disks.getByText('Disk d200 is full.')).waitFor({ state: 'attached' });
  assert.deepEqual((await disks.locator('.instance .summary').allTextContents()).slice(0, 100), summaries(100));
  await close(page);
});

test('an alert starts with its summary, and its graph is one click away', async () => {
  const page = await open('alerts');
  const website = card(page, 'Website');
  assert.match(await website.locator('.instance').textContent(), /^https:\/\/shop\.example\.com is unreachable\./);
  await shows(website.getByRole('link'), ['Graph']);

  // These alerts share their annotations, but no label.
  const stuck = card(page, 'ProcessStuck');
  await stuck.locator('.instances').getByText('A process hangs.').waitFor();
  const description = stuck.locator('.instances .description');
  assert.doesNotMatch(await description.textContent(), /restart/);
  await description.getByRole('button', { name: 'Show all' }).click();
  await shows(description, [longText]);
  assert.equal(await stuck.getByRole('link', { name: 'runbook' }).getAttribute('href'), runbook_url);
  await stuck.getByRole('link', { name: 'Graph' }).click();
  await page.getByRole('tab', { name: 'Graph', selected: true }).waitFor();
  assert.equal(param(page, 'expr'), 'sum by (command) (process_stuck)');
  await close(page);
});

test('a failing alerting rule is neither shown nor counted as inactive', async () => {
  const page = await open('alerts');
  await page.getByRole('alert').getByText('1 alerting rule is failing').waitFor();
  await shows(stateButton(page, /Failing|Inactive/), ['Failing1', 'Inactive2']);
  await stateButton(page, 'Inactive').click();
  await shows(titles(page), ['DiskSlow', 'NeverFires']);
  await page.getByRole('link', { name: 'Show failing rules' }).click();
  await shows(titles(page), ['Broken']);
  await shows(page.locator('article.bad .badge.bad'), ['failing']);
  await card(page, 'Broken').getByText('found duplicate series').waitFor();

  await navigate(page, 'rules?search=on-call+Broken');
  await shows(page.locator('.rule .badge.bad'), ['failing']);
  assert.equal(await page.locator('main .ok').count(), 0);
  await close(page);
});

test('a paused rule is not inactive either', async () => {
  const page = await open('about:blank');
  await editResponses(page, '/rules*', ({ groups }) => (groups.flatMap((g) => g.rules).find((r) => r.name === 'DiskSlow').held = 'full'));
  await page.goto(`${follower.url}/alerts?state=all`);
  await shows(card(page, 'DiskSlow').locator('.badge'), ['unknown', 'paused']);
  await shows(stateButton(page, /Unknown|Inactive/), ['Unknown1', 'Inactive1']);
  await close(page);
});

test('the filter of the Alerts page finds labels and summaries, within the selected state', async () => {
  const page = await open('alerts');
  await page.getByRole('button', { name: 'command="java -jar app.jar"' }).click();
  await shows(page.locator('.instance .label'), ['command="java -jar app.jar"']);
  await stateButton(page, /^Active/).and(page.locator('[aria-pressed=true]')).waitFor();
  for (const [text, expected] of [
    ['hangs', ['ProcessStuck']],
    ['sluggish', ['DiskSlow']], // No active alert matches.
    ['"d17 is fu', ['DiskFull']],
    ['severity=critical -web', ['Waiting']],
  ]) {
    await filter(page, text);
    await shows(titles(page), expected);
  }
  await stateButton(page, 'All').click();
  await filter(page, 'disk');
  await shows(titles(page), ['DiskFull', 'DiskSlow']);
  await stateButton(page, /^Active/).click();
  await shows(titles(page), ['DiskFull']);
  await close(page);
});

test('the Alerts page takes matchers, a label narrows its filter, and Graph follows the filter', async () => {
  const page = await open('alerts');
  await filter(page, '{severity=~"critical|page", alertname!="Website"}');
  await shows(titles(page), ['AppRunning', 'Waiting']);
  await filter(page, 'severity="info", alertname=~"("');
  await page.getByText('Ignoring alertname=~"(": the regular expression is invalid').waitFor();
  await shows(titles(page), ['Chatter']);
  await accessible(page, 'invalid filter');

  await page.getByRole('searchbox').fill('');
  const disks = card(page, 'DiskFull');
  await disks.getByRole('button', { name: 'severity="warning"' }).click();
  await disks.getByRole('button', { name: 'disk="d2"' }).click();
  await shows(disks.locator('.instance .summary'), ['Disk d2 is full.']);
  assert.equal(await page.getByRole('searchbox').inputValue(), 'severity="warning", disk="d2"');
  await disks.getByRole('link', { name: 'Graph', exact: true }).click();
  await page.locator('button.entry', { hasText: 'disk="d2"' }).waitFor();
  assert.equal(await page.locator('button.entry').count(), 1);

  await navigate(page, 'alerts?search=disk!=d2');
  await disks.getByRole('link', { name: 'Graph all' }).waitFor();
  await close(page);
});

test('every page has the same filter syntax', async () => {
  const page = await open('flags');
  for (const [where, text, rows, expected] of [
    ['flags', '--storage.tsdb.path', 'td.flag', ['--storage.tsdb.path']],
    ['rules', 'sluggish', '.rule summary .name', ['DiskSlow ']],
    ['explore', '"requests served" app_ -rate', '.metrics .name', ['app_requests_total']],
    ['metric-usage', 'latency_ -sum -_seconds', '.metric-name', ['latency_count']],
    ['targets', 'zone="north" -"status 500"', '.target summary > .badge', ['up']],
    ['rules', '{alertname=~"Disk.*", severity!="page"}', '.rule summary .name', ['DiskFull ', 'DiskSlow ']],
    ['service-discovery?show=dropped', '__meta_zone=south', '.found .label:has-text("__address__")', ['__address__="dropped:1"']],
    [query({ expr: 'process_stuck or disk_full', tab: 'graph' }), '"java -jar"', 'button.entry > :nth-child(2)', ['1']],
  ]) {
    await navigate(page, where);
    await filter(page, text);
    await shows(page.locator(rows), expected);
  }
  await close(page);
});

test('Explore graphs a metric by its type, and by its name only if it has none', async () => {
  const page = await open('about:blank');
  const queries = [];
  await page.route('**/query_range', (route) => (queries.push(new URLSearchParams(route.request().postData()).get('query')), route.continue()));
  // The metadata arrives after the names.
  const names = page.waitForResponse('**/label/__name__/values');
  await page.route('**/metadata', (route) => names.then(() => route.continue()));
  await page.goto(`${follower.url}/explore?metric=open_count`);
  await shows(page.locator('.metric .expr'), ['open_count']);
  await shows(page.locator('button.entry > :nth-child(2)'), ['7']);
  assert.deepEqual(queries, ['open_count{__ignore_usage__=""}']);

  await page.getByRole('textbox', { name: 'Range' }).fill('5m');
  await page.keyboard.press('Enter');
  await page.getByRole('link', { name: 'Open in Query page' }).click();
  assert.deepEqual([param(page, 'expr'), param(page, 'range_input')], ['open_count', '5m']);

  for (const [metric, expr] of [['latency', 'latency'], ['latency_count', 'rate(latency_count[5m])'], ['untyped_total', 'rate(untyped_total[5m])']]) {
    await navigate(page, `explore?metric=${metric}`);
    await shows(page.locator('.metric .expr'), [expr]);
  }
  await close(page);
});

test('a list that is cut says so', async () => {
  const page = await open('explore?metric=wide');
  await page.getByText(/Showing only the first 1.000 series/).waitFor();
  const values = page.locator('.values', { has: page.getByText('id', { exact: true }) });
  await values.locator('summary').click();
  await values.getByText(/Showing 200 of 1.001 values/).getByRole('button', { name: 'Show all' }).click();
  await values.getByRole('link').nth(1000).waitFor();
  assert.equal(await values.getByText('Showing').count(), 0);

  await navigate(page, 'cardinality?metric=wide&label=id');
  await page.getByText('Showing only the first 20 values. The others have 981 series.').waitFor();

  // The setting hides the warnings of PromQL, but not that series are missing.
  await page.getByTitle('Settings').click();
  await page.getByLabel(/warnings/i).uncheck();
  await page.keyboard.press('Escape');
  await navigate(page, query({ expr: 'wide', tab: 'graph', range_input: '1m' }));
  await page.getByText(/Showing only the first 1.000 series/).waitFor();
  await close(page);
});

test('a backfill keeps its file, shows that it runs, and links to its result', async () => {
  const page = await open('backfill');
  const file = JSON.stringify({ groups: [{ name: 'g', interval: '1m', rules: [{ record: 'filled.in', expr: 'vector(42)' }] }] });
  await page.locator('textarea').fill(file);
  await page.getByLabel('Rule groups').selectOption({ index: 1 });
  await page.locator('textarea').waitFor({ state: 'detached' });
  await page.getByLabel('Rule groups').selectOption({ index: 0 });
  assert.equal(await page.locator('textarea').inputValue(), file);

  // The first slice is held back until the page shows progress.
  const progress = page.getByRole('heading', { name: 'Running' }).waitFor().then(() => page.getByRole('progressbar').waitFor());
  await page.route('**/admin/rules/backfill', (route) => progress.then(() => route.continue()));
  const start = Math.floor(Date.now() / 3_600_000 - 6) * 3600;
  await page.getByLabel('Start (').fill(String(start));
  await page.getByLabel('End (').fill(String(start + 2 * 3600 - 1));
  await page.getByRole('button', { name: 'Start backfill' }).click();
  await progress;
  await page.locator('.notice.ok', { hasText: 'Wrote 120 samples.' }).waitFor();

  await navigate(page, await page.getByRole('link', { name: 'filled.in' }).getAttribute('href'));
  assert.equal(param(page, 'range_input'), '2h');
  await shows(page.locator('button.entry > :nth-child(2)'), ['42']);
  await close(page);
});

test('a backfill offers a new group, can be stopped at once, and graphs samples that are far apart', async () => {
  const page = await open('backfill');
  await page.getByRole('option', { name: /^app/ }).waitFor();
  const day = 86_400;
  const start = Math.floor(Date.now() / 1000 / day - 9) * day;
  const once = `vector(time()) == ${start + day + 120}`;
  for (const [name, interval, expr] of [['daily', '1d', 'vector(7)'], ['rare', '1m', once]]) {
    const body = JSON.stringify({ name, interval, rules: [{ record: name, expr }] });
    assert.equal((await fetch(`${follower.url}/config/v1/rules/late`, { method: 'POST', body })).status, 202);
  }
  await until('the groups are offered', async () => (await pollNow(page), (await page.getByRole('option', { name: /\(late\)/ }).count()) === 2), 30_000);
  await page.getByLabel('Rule groups').selectOption([{ label: 'daily (late)' }, { label: 'rare (late)' }]);
  await page.getByLabel('Start (').fill(String(start - 3600));
  await page.getByLabel('End (').fill(String(start + 6 * day + 3600));
  await page.route('**/admin/rules/backfill', () => {}, { times: 1 });
  const sent = page.waitForRequest('**/admin/rules/backfill');
  await page.getByRole('button', { name: 'Start backfill' }).click();
  await sent;
  let hasLeader = false;
  await editResponses(page, '/cluster', (data) => hasLeader || (data.leader = ''));
  await pollNow(page);
  await page.getByRole('heading', { name: 'Waiting for a quorum and a leader' }).waitFor();
  hasLeader = true;
  await pollNow(page);
  await page.getByRole('heading', { name: 'Running' }).waitFor();
  await page.getByRole('button', { name: 'Stop' }).click();
  await page.getByRole('heading', { name: 'Stopped' }).waitFor();
  await page.getByRole('button', { name: 'Resume' }).click();
  await page.getByText('Wrote 8 samples.').waitFor();

  const link = (name) => page.getByRole('link', { name, exact: true }).getAttribute('href');
  for (const [url, points] of [[await link('daily'), 7], [await link('rare'), 1]]) {
    const response = page.waitForResponse('**/query_range');
    await navigate(page, url);
    const { result } = (await (await response).json()).data;
    assert.deepEqual(result.map((s) => s.values.length), [points]);
    await page.locator('button.entry').waitFor();
  }
  await close(page);
});
