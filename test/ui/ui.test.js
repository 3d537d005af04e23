// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Tests the web UI in a real browser, against a live cluster that is served under a path prefix.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { binary, freePorts, Node, until } from './cluster.js';
import { layoutFaults, lengthen, useLongNames } from './layout.js';
import { accessible, close, cluster, dir, editResponses, expose, follower, navigate, open, openIsolated, pages, param, pollNow, prefix, query, setUp } from './suite.js';

setUp(async () => {
  await until('the alert fires', () => cluster.notified.length > 0);
  await until('native histograms are scraped', async () => {
    const { result } = await cluster.api(follower, '/query?query=prometheus_engine_query_duration_histogram_seconds');
    return result.some((s) => s.histogram);
  });
});

test('every page loads, fits the viewport and is accessible', async () => {
  const wide = { colorScheme: 'light' };
  const narrow = { colorScheme: 'dark', viewport: { width: 390, height: 844 } };
  for (const options of [wide, narrow]) {
    const page = await open('', options);
    assert.equal(new URL(page.url()).pathname, `${prefix}/query`);
    for (const [where, title] of Object.entries(pages)) {
      assert.match(await (await fetch(`${follower.url}/${where}`)).text(), /name="deucalion-ui"/, where);
      await navigate(page, where);
      await page.getByRole('heading', { level: 1, name: title, exact: true }).waitFor({ state: 'attached' });
      await until(`${where} has loaded`, async () => (await page.getByText('Loading…').count()) === 0);
      assert.equal(await page.locator('main .notice.bad').count(), 0, `${where}: ${await page.locator('main').innerText()}`);
      const over = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
      assert.ok(over <= 0, `${where} is ${over} pixels too wide`);
      // The second pass only checks the contrast of the dark theme.
      await accessible(page, where, options === narrow ? ['color-contrast'] : undefined);
    }
    await close(page);
  }
});

test('a query on another node can be found, canceled and ranked', async () => {
  const markup = '<img src=x onerror=alert(1)>';
  // This takes minutes, because a deviation, unlike a quantile, is computed anew for each window.
  const text = `endless{note="${markup}"}\n  or max_over_time(stddev_over_time(vector(time())[1d:1s])[2d:1s])`;
  const other = cluster.nodes.find((n) => n !== follower);
  const headers = { 'X-Grafana-User': markup, 'X-Dashboard-Uid': '=1+1', 'X-Deucalion-Consistency': 'local' };
  const send = (query) => fetch(`${other.url}/api/v1/query`, { method: 'POST', headers, body: new URLSearchParams({ query }) });
  await send('=SUM("A1")');
  const page = await open('queries');
  await page.getByRole('region', { name: 'Top queries' }).waitFor();
  const pending = send(text);
  const active = page.getByRole('region', { name: 'Active queries' }).getByRole('row').filter({ hasText: 'endless' });
  assert.equal(await active.locator('code').textContent(), text);
  await active.getByText(`Grafana user ${markup}`).waitFor();
  await active.getByRole('button', { name: 'Cancel' }).click();
  await page.getByRole('button', { name: 'Cancel query' }).click();
  await page.getByText('The query was canceled.').waitFor();
  assert.equal(await page.locator('main img').count(), 0);
  assert.match((await (await pending).json()).error, /canceled by an administrator/);

  await page.reload();
  await page.getByRole('button', { name: 'Count', exact: true }).click();
  const top = page.getByRole('region', { name: 'Top queries' });
  await top.getByText('Rule code:app_requests:rate1m').waitFor();
  await top.getByText('endless').waitFor();
  const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('button', { name: 'Export CSV' }).last().click()]);
  const csv = readFileSync(await download.path(), 'utf8');
  assert.ok(csv.includes(`"'=SUM(""A1"")"`) && csv.includes(`"${text.replaceAll('"', '""')}"`), csv);

  await page.route('**/active_queries', (route) => route.fulfill({ status: 403, json: { status: 'error', error: 'permission denied' } }));
  await page.reload();
  await page.getByText('This page needs the role admin').waitFor();

  await page.route('**/active_queries', (route) => route.fulfill({ status: 500, json: { status: 'error', error: 'admin APIs disabled' } }));
  await page.reload();
  await page.getByText('This page needs --web.enable-admin-api or roles').waitFor();
  await close(page);
});

test('a query can be autocompleted, executed, graphed, zoomed and explained', async () => {
  const page = await open('query');
  const editor = page.locator('.cm-content');
  await editor.waitFor();
  await editor.click();
  await page.keyboard.type('sum by (code) (rate(app_requests_t');
  await page.getByRole('option', { name: /app_requests_total/ }).first().click();
  await page.keyboard.type('[30s]');
  await page.keyboard.press('End');
  await page.keyboard.press('Enter');
  const table = page.getByRole('region', { name: 'Result' });
  await table.getByText('500', { exact: true }).waitFor();
  assert.match(param(page, 'expr'), /^sum by \(code\) \(rate\(app_requests_total\[30s\]\)\)$/);

  await page.getByRole('tab', { name: 'Graph' }).click();
  const over = page.locator('.u-over');
  await over.waitFor();
  assert.equal(param(page, 'tab'), 'graph');
  const box = await over.boundingBox();
  await page.mouse.move(box.x + box.width / 4, box.y + 50);
  await page.mouse.down();
  await page.mouse.move(box.x + box.width / 2, box.y + 60, { steps: 5 });
  await page.mouse.up();
  await until('the range is 15m', () => /^1[45]m/.test(param(page, 'range_input')));
  await page.goBack();
  await until('the range is 1h again', () => param(page, 'range_input') === '1h');

  await page.getByRole('textbox', { name: 'Range' }).fill('5m');
  await page.keyboard.press('Enter');
  await until('the range is 5m', () => param(page, 'range_input') === '5m');
  await page.locator('.chart').focus();
  for (let end = null, i = 0; i < 8; i++) {
    await page.keyboard.press('ArrowLeft');
    await until('an earlier end', () => param(page, 'end_input') !== end);
    end = param(page, 'end_input');
  }
  // The shortcuts must still work on an empty graph.
  await page.getByText('Empty query result').waitFor();
  await page.keyboard.press('0');
  await until('the end time is reset', () => !param(page, 'end_input'));

  const entries = page.locator('button.entry');
  await entries.nth(1).waitFor();
  await entries.nth(0).click();
  assert.equal(await entries.nth(1).getAttribute('aria-pressed'), 'false');
  await entries.nth(0).click();
  assert.equal(await entries.nth(1).getAttribute('aria-pressed'), 'true');
  await page.getByRole('button', { name: 'Stacked', exact: true }).click();
  await until('stacked', () => param(page, 'display_mode') === 'stacked');
  await accessible(page, 'graph');

  const saved = page.waitForEvent('download');
  await page.getByRole('button', { name: 'Export CSV' }).click();
  assert.match(readFileSync(await (await saved).path(), 'utf8'), /^\uFEFFcode,timestamp,value\r\n200,20/);

  await page.getByRole('tab', { name: 'Explain' }).click();
  const tree = page.getByRole('list', { name: 'Query tree' });
  await tree.getByRole('button', { name: /rate\(\).*2 series/ }).click();
  await page.getByText('Calculate per-second increase').waitFor();
  await accessible(page, 'explain');
  await close(page);
});

/** Returns the rows of the graph's CSV export, without the header. */
async function exportedRows(page) {
  const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('button', { name: 'Export CSV' }).click()]);
  return readFileSync(await download.path(), 'utf8').trim().split('\r\n').slice(1).map((line) => line.split(','));
}
const lastValue = async (page) => Number((await exportedRows(page)).at(-1).at(-1));

test('a graph ends at the newest sample, and its other points come from the result cache', async () => {
  const began = Date.now() / 1000;
  const page = await open('query');
  const graph = (expr, more) => navigate(page, query({ expr, tab: 'graph', range_input: '1y', ...more }));
  // The step is 35 hours, and the cluster is a minute old.
  await graph('timestamp(app_build_info)');
  assert.ok((await lastValue(page)) > began - 60);
  assert.equal(await page.locator('button.entry').count(), 1);

  const reused = async () => Number(/^deucalion_result_cache_reused_steps_total (.*)/m.exec(await (await fetch(`${follower.url}/metrics`)).text())[1]);
  const earlier = await reused();
  await Promise.all([page.waitForResponse('**/query_range'), page.getByRole('button', { name: 'Execute' }).click()]);
  assert.ok((await reused()) - earlier > 200);
  await page.getByLabel('Count samples').check();
  await page.getByText(/ [1-9]\d* samples? read/).waitFor();

  await graph('time()');
  assert.ok((await lastValue(page)) >= began);
  await graph('time()', { end_input: '2026-01-31 14:05:09' });
  assert.equal(await lastValue(page), Date.UTC(2026, 0, 31, 14, 5, 9) / 1000);
  // All points must see the same end of the range.
  await graph('timestamp(app_build_info @ end())');
  const values = (await exportedRows(page)).map((row) => Number(row.at(-1)));
  assert.ok(values.length > 200 && new Set(values).size === 1 && values[0] > began - 60, `${values}`);
  await close(page);
});

test('a browser with a wrong clock gets a warning, and current data', async () => {
  for (const [minutes, direction] of [[6.5, 'ahead of'], [-90.5, 'behind']]) {
    const began = Date.now() / 1000;
    const page = await openIsolated('about:blank');
    await page.clock.setSystemTime(Date.now() + minutes * 60_000);
    await page.goto(`${follower.url}/${query({ expr: 'timestamp(app_build_info)', tab: 'table' })}`);
    await page.getByText(new RegExp(`Your browser's clock is (6m ..s|1h 30m) ${direction} the server's`)).waitFor();
    assert.ok(Math.abs((await lastValue(page)) - began) < 120);
    await page.getByRole('tab', { name: 'Graph' }).click();
    await page.locator('.u-over').waitFor();
    assert.ok(Math.abs((await lastValue(page)) - began) < 120);
    await page.getByRole('tab', { name: 'Explain' }).click();
    await page.getByRole('button', { name: /timestamp\(\).*1 series/ }).waitFor();
    await page.getByRole('link', { name: 'Targets' }).click();
    await page.locator('.target time').first().getByText(/^[1-9]\d?s ago$/).waitFor();
    await close(page);
  }
  const page = await open(query({ expr: 'up', tab: 'table' }));
  await page.getByRole('region', { name: 'Result' }).waitFor();
  assert.equal(await page.getByText("Your browser's clock").count(), 0);
  await close(page);
});

test('the picker sets a date and time in the selected time zone', async () => {
  const page = await openIsolated(query({ expr: 'time()', tab: 'table', end_input: '2024-03-31 14:05:09' }), { timezoneId: 'Asia/Tokyo' });
  const button = (name) => page.getByRole('button', { name, exact: true });
  await button('Pick a date and time').click();
  await page.getByRole('button', { name: '31 March 2024', pressed: true }).waitFor();
  await button('Previous month').click();
  await accessible(page, 'picker');
  assert.equal((await button('29 February 2024').boundingBox()).x, (await page.getByText('Th', { exact: true }).boundingBox()).x);
  await button('29 February 2024').click();
  await page.getByLabel('Time of day').fill('01:02:03');
  await button('Apply').click();
  await page.getByText(String(Date.UTC(2024, 1, 29, 1, 2, 3) / 1000)).waitFor();

  await page.getByTitle('Settings').click();
  await page.getByLabel('Local time (').check();
  await button('Pick a date and time').click();
  assert.equal(await page.getByLabel('Time of day').inputValue(), '10:02:03');
  await page.getByLabel('Time of day').fill('08:00:01');
  await button('Apply').click();
  await until('the URL has the time in UTC', () => param(page, 'end_input') === '2024-02-28 23:00:01');
  await close(page);
});

test('the labels of the Y axis differ, however close their values are', async () => {
  const page = await openIsolated('about:blank');
  await page.addInitScript(() => {
    const { fillText } = CanvasRenderingContext2D.prototype;
    window.labels = new Map();
    CanvasRenderingContext2D.prototype.fillText = function (text, x, y) {
      if (this.textAlign === 'right') window.labels.set(y, text);
      fillText.call(this, text, x, y);
    };
  });
  for (const expr of ['0.9999 + time() % 600 / 1e7', '5e9 + time() % 600', '1e-8 + time() % 600 / 1e15']) {
    await page.goto(`${follower.url}/${query({ expr, tab: 'graph' })}`);
    await page.waitForFunction(() => window.labels.size > 2);
    const labels = await page.evaluate(() => [...window.labels.values()]);
    assert.equal(new Set(labels).size, labels.length, `${labels}`);
  }
  await close(page);
});

test("a load balancer's error page is shown as its status", async () => {
  const page = await open('about:blank');
  const body = '<html><body><h1>503 Service Unavailable</h1>\nNo server is available to handle this request.\n</body></html>';
  await page.route('**/api/v1/**', (route) => route.fulfill({ status: 503, contentType: 'text/html', body }));
  await page.goto(`${follower.url}/cluster`);
  await page.getByText('A proxy or load balancer responded with status 503 Service Unavailable.').waitFor();
  assert.doesNotMatch(await page.locator('main').innerText(), /</);
  await close(page);
});

test('a node that refuses a query although it has a quorum is not asked for local data', async () => {
  const page = await open('about:blank');
  const levels = [];
  await page.route('**/api/v1/query', (route) => {
    levels.push(new URLSearchParams(route.request().postData()).get('consistency'));
    if (levels.length > 1) return route.continue();
    const json = { status: 'error', errorType: 'unavailable', error: 'wait for index 9: this node has been behind the leader for 11s' };
    return route.fulfill({ status: 503, headers: { 'X-Deucalion-Node': follower.name }, json });
  });
  await page.goto(`${follower.url}/${query({ expr: 'up', tab: 'table' })}`);
  await page.getByRole('region', { name: 'Result' }).waitFor();
  assert.deepEqual(levels, [null, null]);
  assert.equal(await page.getByText('No quorum').count(), 0);
  await close(page);
});

test('behind a load balancer, every page names the node that answered it', async () => {
  const leader = await cluster.leader();
  const other = cluster.nodes.find((n) => n !== follower && n !== leader);
  const page = await open('about:blank');
  // Only the status in the header comes from the node that serves the document.
  await page.route(/\/api\/v1\/(?!cluster$)/, async (route) => {
    await route.fulfill({ response: await route.fetch({ url: route.request().url().replace(follower.url, other.url) }) });
  });
  const exceptions = { cluster: follower, alerts: leader, rules: leader, backfill: leader, 'alertmanager-discovery': leader };
  const queries = ['table', 'graph', 'explain'].map((tab) => query({ expr: 'up', tab }));
  await page.goto(`${follower.url}/query`);
  for (const where of [...Object.keys(pages).filter((name) => name !== 'query'), ...queries, query({ expr: 'sum(' })]) {
    await navigate(page, where);
    const [, name] = /served by (.*)/i.exec(await page.getByText(/served by/i).first().innerText());
    assert.equal(name, (exceptions[where] ?? other).name, where);
  }
  await close(page);
});

test("links to other nodes use their advertised names, and the status page has the product's version", async () => {
  const page = await open('status');
  const { version } = (await cluster.api(follower, '/cluster')).nodes.find((n) => n.id === follower.name);
  await page.locator('.facts div', { hasText: 'Deucalion version' }).getByText(version, { exact: true }).waitFor();

  await editResponses(page, '/cluster', ({ nodes }) => nodes.forEach((n) => (n.http_address = `${n.id}.example.com:9090`)));
  await page.goto(`${follower.url}/cluster`);
  const { name } = cluster.nodes.find((n) => n !== follower);
  const url = `http://${name}.example.com:9090${prefix}/cluster`;
  assert.equal(await page.getByRole('article', { name: `Node ${name}` }).getByRole('link', { name: 'Open web UI' }).getAttribute('href'), url);
  await page.route('**/api/v1/cluster', (route) => route.abort());
  await pollNow(page);
  assert.equal(await page.getByRole('alert').getByRole('link', { name }).getAttribute('href'), url);
  await close(page);
});

/** Edits the data of an API path so that it has states that are hard to bring about. */
function addRareStates(path, data) {
  if (path === '/rules') data.groups[0].rules.forEach((r) => (r.held = 'full'));
  if (path === '/admin/tsdb/snapshots') data.push({ name: '20270101T033329Z-a15bb196e5084961', state: 'removed', nodes: ['n2', 'n3'] });
  if (path === '/status/tsdb/blocks') data.blocks = [{ ulid: '01JG8Z5X9Q7M3T6V2W4Y8B0C1D', minTime: 0, maxTime: 72e5, stats: {}, compaction: { level: 1 } }];
  if (path !== '/cluster') return;
  Object.assign(data, { level: 16, held_upgrade: { level: 17, until: '2030-06-15T12:00:00Z', release: '0.8.0' } });
  data.nodes.forEach((n) => (n.waiting_targets = { n1: 1200, n2: 34 }[n.id]));
  for (const part of [data.configuration, ...data.configuration.nodes]) part.version = 12;
}

test('paused rules, waiting targets and a held format level are shown', async () => {
  const page = await open('about:blank');
  for (const path of ['/rules', '/cluster']) await editResponses(page, `${path}*`, (data) => addRareStates(path, data));
  await page.goto(`${follower.url}/rules?show=held`);
  await page.getByText('3 rules are paused').waitFor();
  assert.deepEqual(await page.locator('.rule .name').allInnerTexts(), ['code:app_requests:rate1m paused', 'AppRunning paused', 'NeverFires paused']);
  await page.getByRole('link', { name: 'Alerts' }).click();
  await page.getByText('2 rules are paused').waitFor();
  await page.getByRole('link', { name: 'Targets' }).click();
  await page.getByText(/1.234 targets are waiting for the first scrape/).waitFor();
  await page.getByText(/1.200 on n1, 34 on n2\./).waitFor();
  await page.getByRole('link', { name: 'Cluster' }).first().click();
  assert.equal(await page.getByRole('article', { name: 'Node n2' }).locator('.facts div', { hasText: 'Waiting targets' }).locator('dd').innerText(), '34');
  await page.getByText('The log format level is held at 16, so the cluster can go back to 0.8.0 until 2030-06-15 12:00:00. To raise it to 17').waitFor();
  await close(page);
});

// SCREENSHOTS names a directory for a picture of each view at each width, in both themes.
test('with long names, no page has clipped text, overlaps or columns that wrap inside words', async () => {
  const metric = lengthen('app_requests_total');
  const views = {
    ...Object.fromEntries(Object.keys(pages).map((where) => [where, where])),
    ...Object.fromEntries(['table', 'graph', 'explain'].map((tab) => [tab, query({ expr: `rate(${metric}[1m]) or up`, tab, range_input: '5m' })])),
    metric: `explore?metric=${metric}`,
    labels: `cardinality?metric=${metric}`,
    picker: query({ expr: '1', tab: 'graph', end_input: '2026-01-31 14:05' }),
  };
  const page = await open('about:blank');
  const isIdle = await useLongNames(page, addRareStates);
  await page.goto(`${follower.url}/query`);
  const faults = [];
  const widths = [1280, 390];
  for (const [name, where] of Object.entries(views)) {
    await navigate(page, where);
    await page.locator(name === 'query' ? '.cm-content' : 'text=/served by/i').first().waitFor();
    await until(`${name} has loaded`, async () => (await page.getByText(/^(Loading|Running)?…$/).count()) === 0 && isIdle());
    await page.evaluate(() => document.querySelectorAll('main details').forEach((d) => (d.open = true)));
    if (name === 'picker') await page.getByTitle('Pick a date and time').click();
    for (const width of widths) {
      await page.setViewportSize({ width, height: 800 });
      faults.push(...(await layoutFaults(page)).slice(0, 5).map((fault) => `${name} at ${width}: ${fault}`));
      for (const colorScheme of process.env.SCREENSHOTS ? ['dark', 'light'] : []) {
        await page.emulateMedia({ colorScheme });
        await page.screenshot({ path: path.join(process.env.SCREENSHOTS, `${name}-${width}-${colorScheme}.png`), fullPage: true });
      }
    }
    widths.reverse(); // Saves a resize.
  }
  assert.equal(faults.length, 0, faults.join('\n'));

  await page.setViewportSize({ width: 1280, height: 800 });
  await navigate(page, 'rules');
  const ruleName = page.locator('.rule .name', { hasText: lengthen('code:app_requests:rate1m') });
  assert.ok((await ruleName.boundingBox()).height < 30, "a rule's name wraps, although its row has room");
  await close(page);
});

test('the layout check finds each kind of fault', async () => {
  const page = await open('flags?search=storage.tsdb');
  await page.getByRole('region', { name: 'Flags' }).waitFor();
  for (const [content, fault] of [
    // Without the rule for flag names, the wide column of values squeezes them.
    ['td.flag { white-space: normal }', /"storage\.tsdb\.path" wraps inside the word/],
    ['h1 { width: 60px; overflow: hidden; white-space: nowrap }', /"Command-line flags" is clipped/],
    ['.nav a { width: 30px }', /"Metrics" overlaps "Alerts"/],
  ]) {
    assert.deepEqual(await layoutFaults(page), []);
    const style = await page.addStyleTag({ content });
    assert.match((await layoutFaults(page)).join('\n'), fault);
    await style.evaluate((e) => e.remove());
  }
  await close(page);
});

test('the version of a pushed configuration is shown with its text', async (t) => {
  const [web, nodes] = await freePorts(2);
  const url = `http://127.0.0.1:${web}`;
  const node = new Node('pushed', dir, [
    '--node.id=pushed', `--storage.tsdb.path=${path.join(dir, 'pushed')}`, '--config.source=cluster', '--web.enable-admin-api',
    `--web.listen-address=127.0.0.1:${web}`, `--cluster.listen-address=127.0.0.1:${nodes}`,
  ]);
  node.start();
  t.after(() => node.kill());
  const files = path.join(dir, 'to-push');
  mkdirSync(files);
  const push = (site) => {
    writeFileSync(path.join(files, 'prometheus.yml'), `global: {external_labels: {site: ${site}}}\n`);
    return execFileSync(binary, ['config', 'push', `--url=${url}`, files], { stdio: 'pipe' });
  };
  await until('the first version is pushed', () => push('harbor'));
  const page = await open(`${url}/config`);
  await page.getByText('pushed version 1').waitFor();
  await page.getByText('harbor').waitFor();
  push('airport');
  await page.getByText('pushed version 2').waitFor();
  await page.getByText('airport').waitFor();
  await page.getByRole('link', { name: 'Cluster' }).first().click();
  await page.getByText('Pushed version 2.').waitFor();
  await page.getByRole('article').getByText('version 2, in effect').waitFor();
  await close(page);
});

test('an invalid expression shows the parse error, and Format reformats a valid one', async () => {
  const page = await open(query({ expr: 'sum(', tab: '1' }));
  await page.getByText(/parse error/).first().waitFor();
  await page.goto(`${follower.url}/${query({ expr: 'sum( up  )by(job)', tab: '1' })}`);
  await page.locator('.cm-content').waitFor();
  await page.getByRole('button', { name: 'Format' }).click();
  await until('the expression is formatted', async () => (await page.locator('.cm-content').innerText()) === 'sum by (job) (up)');
  await close(page);
});

test('native histograms render as bars and as a heatmap, and exemplars can be opened', async () => {
  const expr = 'prometheus_engine_query_duration_histogram_seconds';
  const page = await open(query({ expr, tab: 'table' }));
  await page.locator('.histogram rect').first().waitFor({ state: 'attached' });
  await page.getByRole('tab', { name: 'Graph' }).click();
  await page.getByRole('group', { name: /^Heatmap/ }).locator('canvas').waitFor();
  await page.goto(`${follower.url}/${query({ expr: 'app_requests_total', tab: 'graph', range_input: '1m', show_exemplars: '1' })}`);
  await page.locator('.u-over').waitFor();
  // The exemplar values are far below the counter's, so they are drawn at the bottom edge.
  await until('an exemplar opens', async () => {
    const box = await page.locator('.u-over').boundingBox();
    if (!box) return false; // The chart is being redrawn.
    for (let x = box.width; x > 0; x -= 8) {
      await page.mouse.click(box.x + x, box.y + box.height - 1);
      if (await page.getByText('4bf92f3577b34da6').count()) return true;
    }
    return false;
  });
  await close(page);
});

test('the generator URL of an alert opens its expression', async () => {
  const { generatorURL, labels } = cluster.notified.find((a) => a.labels.alertname === 'AppRunning');
  assert.equal(labels.severity, 'page');
  const page = await open(generatorURL);
  await page.getByRole('region', { name: 'Result' }).getByText('app_build_info').waitFor();
  assert.equal(param(page, 'expr'), 'app_build_info > 0');

  // URLs in the format of Prometheus 2 also work.
  await page.goto(`${follower.url}/graph?g0.range_input=2h&g0.expr=vector(1)&g0.tab=0&g0.stacked=1&g0.end_input=2026-01-31%2014%3A05&g0.step_input=60`);
  await page.getByRole('tab', { name: 'Graph', selected: true }).waitFor();
  await page.getByRole('button', { name: 'Stacked', exact: true, pressed: true }).waitFor();
  assert.equal(await page.getByRole('textbox', { name: 'End time', exact: true }).inputValue(), '2026-01-31 14:05:00');
  assert.equal(await page.getByRole('textbox', { name: 'Range' }).inputValue(), '2h');
  assert.equal(await page.getByRole('textbox', { name: 'Step' }).inputValue(), '1m');

  await page.getByRole('link', { name: 'Alerts' }).click();
  await page.getByText('Version 1 runs.').waitFor();
  await page.getByRole('link', { name: 'runbook' }).waitFor();
  await page.getByRole('searchbox').fill('severity=none');
  await page.getByText('No matching alerts').waitFor();
  await close(page);
});

test('the target, service discovery, rule and metric pages show details', async () => {
  const page = await open('targets?health=down');
  await page.getByText(/HTTP status 500/).first().waitFor();
  await page.goto(`${follower.url}/service-discovery?show=dropped`);
  await page.getByRole('button', { name: 'Show relabeling' }).click();
  await page.getByText('target dropped').waitFor();
  await page.goto(`${follower.url}/rules?show=err`);
  await page.getByText('many', { exact: true }).waitFor();
  await page.goto(`${follower.url}/explore?search=app_requests`);
  await page.getByRole('link', { name: /app_requests_total/ }).click();
  await page.locator('.metric .u-over').waitFor();
  await page.getByText('code', { exact: true }).click();
  await page.getByRole('link', { name: '500' }).waitFor();
  await accessible(page, 'metric');
  await close(page);
});

test('with many targets, the target and service discovery pages load one pool at a time', async () => {
  const page = await open('about:blank');
  const lists = new Set();
  await page.route('**/api/v1/targets?*', async (route) => {
    const { searchParams } = new URL(route.request().url());
    if (!searchParams.has('countsOnly')) {
      lists.add(searchParams.toString());
      return route.continue();
    }
    const json = await (await route.fetch()).json();
    json.data.activeTargetCounts.agents = { up: 20_000, down: 0, unknown: 0 };
    return route.fulfill({ json });
  });
  const pools = page.getByRole('region', { name: 'Scrape pools' });
  await page.goto(`${follower.url}/targets`);
  await until('the pool with a failing target comes first', async () => (await pools.getByRole('link').first().innerText()) === 'app');
  await accessible(page, 'scrape pools');
  await pools.getByRole('link', { name: 'deucalion' }).click();
  await page.getByText('3 of 3 up', { exact: true }).waitFor();
  await page.goBack();
  await page.getByRole('group', { name: 'Health' }).getByRole('button', { name: 'Down' }).click();
  await page.getByText(/HTTP status 500/).waitFor();

  await page.goto(`${follower.url}/service-discovery`);
  await pools.waitFor();
  await page.getByRole('combobox', { name: 'Scrape pool' }).selectOption('app');
  await page.getByText('dropped by relabeling').waitFor();
  assert.deepEqual([...lists], ['state=active&scrapePool=deucalion', 'state=active&health=down', 'state=any&scrapePool=app']);

  await page.goto(`${follower.url}/targets?search=zone=north`);
  await page.getByRole('link', { name: /^Search all/ }).click();
  await page.getByText('1 of 2 up').waitFor();
  await close(page);
});

test('the rule page shows the source of each group', async () => {
  const namespace = `${follower.url}/config/v1/rules/team%2Fdb`;
  const stored = await fetch(namespace, { method: 'POST', body: 'name: stored\nrules: [{record: stored:one, expr: vector(1)}]' });
  assert.equal(stored.status, 202);
  await until('the group is loaded', async () => (await (await fetch(`${follower.url}/api/v1/rules`)).text()).includes('stored:one'));
  const page = await open('rules');
  await page.locator('.rules header', { hasText: 'team/db' }).getByText('API namespace').waitFor();
  await page.locator('.rules header', { hasText: 'rules.yml' }).first().getByText('rule file').waitFor();
  await accessible(page, 'rule sources');
  assert.equal((await fetch(namespace, { method: 'DELETE' })).status, 202);
  await close(page);
});

test('the TSDB status page shows the memory of each consumer on every node', async () => {
  const page = await open('tsdb-status');
  const cells = page.getByRole('region', { name: 'Memory' }).locator('tr', { hasText: 'Series' }).locator('td');
  await cells.nth(3).waitFor();
  const [name, ...nodes] = await cells.allInnerTexts();
  assert.equal(name, 'Series');
  assert.equal(nodes.length, 3);
  for (const text of nodes) assert.match(text, /^[1-9][\d.,]*\s\w*B \(\d+%\)$/);
  await close(page);
});

test('the TSDB status page shows the retention policy as text', async () => {
  const page = await open('tsdb-status');
  const rows = page.getByRole('region', { name: 'Retention rules' }).locator('tbody tr');
  await rows.filter({ hasText: 'All series' }).waitFor();
  const rules = [{ match: '{job="<b>debug</b>"}', retention: '2d', cutoff: Date.now() }, { match: '', retention: '30d' }];
  const until = Date.UTC(2030, 5, 15, 12);
  const hidden = { until, rules: [{ match: rules[0].match, samples: 480, series: 2, local_bytes: 900, bucket_bytes: 0, removed_from: until }] };
  await page.route('**/api/v1/status/retention*', (route) =>
    route.fulfill({ json: { status: 'success', data: { policy: 'abc', paused: true, rules, hidden, warnings: ['no majority'] } } }),
  );
  await page.reload();
  await page.getByText('Policy abc is paused').waitFor();
  await page.getByText('no majority').waitFor();
  assert.match(await rows.first().innerText(), /^\{job="<b>debug<\/b>"\}\s+2d/);
  assert.match(await rows.last().innerText(), /^All other series\s+30d/);
  const hiddenRows = page.getByRole('region', { name: 'Hidden samples by rule' }).locator('tbody tr');
  assert.match(await hiddenRows.innerText(), /^\{job="<b>debug<\/b>"\}\s+480\s+2\s.*2030-06-15/s);
  await close(page);
});

test('the metric usage page finds an unused metric and offers its drop rule as text', async () => {
  const name = '=nobody."reads"\n<img src=x>';
  const group = `${follower.url}/config/v1/rules/usage`;
  const body = JSON.stringify({ name: 'usage', rules: [{ record: name, expr: 'vector(1)' }] });
  await until('the rule is stored', async () => (await fetch(group, { method: 'POST', body, headers: { 'Content-Type': 'application/yaml' } })).ok);
  await until('the metric exists', async () => (await cluster.api(follower, '/status/metric_names_stats?le=0&match_pattern=nobody')).records.length);
  await until('the rule is deleted', async () => (await fetch(group, { method: 'DELETE' })).status < 500);

  const page = await open('metric-usage?search=app_build_info');
  const table = page.getByRole('region', { name: 'Metrics' });
  await table.locator('time').waitFor(); // An alert uses it.
  await page.getByText(/recorded since .* remote_write forwards no samples/).waitFor();
  await page.getByRole('button', { name: 'Unused', exact: true }).click();
  await page.getByText('No matching metrics').waitFor();
  await page.getByRole('searchbox').fill('nobody');
  await table.getByRole('checkbox').check();
  assert.equal(await table.locator('.mono').textContent(), name);

  const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('button', { name: 'Export CSV' }).click()]);
  assert.match(readFileSync(await download.path(), 'utf8'), /"'=nobody\.""reads""\n<img src=x>",1,unused/);
  await page.getByRole('button', { name: 'Show drop rules (1 selected)' }).click();
  const yaml = await page.getByRole('dialog').locator('pre').textContent();
  assert.ok(yaml.includes(String.raw`regex: "=nobody\\.\"reads\"\n<img src=x>"`), yaml);
  assert.equal(await page.locator('main img').count(), 0);
  await close(page);
});

test('browsing leaves a metric unused, and querying it does not', async (t) => {
  await expose(t, 'browsed{shelf="upper"} 1');
  const lastUse = async () => (await cluster.api(follower, '/status/metric_names_stats?match_pattern=browsed')).records[0].lastQueryRequestTimestamp;
  const page = await open('tsdb-status');
  await page.getByLabel('Show top').selectOption('1000');
  await page.getByRole('link', { name: 'job=app', exact: true }).click();
  await page.getByRole('region', { name: 'Metrics' }).getByRole('link', { name: 'app_requests_total' }).waitFor();

  await page.goto(`${follower.url}/${query({ expr: 'count({job="app"})', tab: 'explain' })}`);
  await page.getByRole('list', { name: 'Query tree' }).getByRole('button', { name: /job="app"/ }).click();
  await page.getByRole('cell', { name: 'shelf' }).waitFor();

  await page.goto(`${follower.url}/query`);
  await page.locator('.cm-content').pressSequentially('browsed{she');
  await page.getByRole('option', { name: 'shelf' }).waitFor();
  await page.keyboard.type('lf="up');
  await page.getByRole('option', { name: 'upper' }).waitFor();

  await Promise.all([page.waitForResponse('**/query_range'), page.goto(`${follower.url}/explore?metric=browsed`)]);
  await page.getByText('shelf', { exact: true }).waitFor();
  await until('the usage is known', async () => (await lastUse()) !== null);
  assert.equal(await lastUse(), 0);
  await page.getByRole('link', { name: 'Open in Query page' }).click();
  await until('the metric is used', lastUse);
  await close(page);
});

test('a series is shown as a selector that finds it', async (t) => {
  const odd = String.raw`{"odd.name","a.b"="C:\\dir",c="1",v="a\"b,c\n  d"} 1`;
  await expose(t, odd, 'nan{c="2",v="\u202e\ufffd"} 1');
  const page = await open(query({ expr: '{__name__=~"odd.name|nan"}', tab: 'table' }));
  const shown = page.getByRole('region', { name: 'Result' }).locator('.series');
  await shown.nth(1).waitFor();
  for (const text of await shown.allInnerTexts()) {
    assert.equal((await cluster.api(follower, `/query?query=${encodeURIComponent(text)}`))?.result.length, 1, text);
  }
  await close(page);
});

test('a new rule shows escaped labels, and that it has never run', async () => {
  const never = { lastEvaluation: '0001-01-01T00:00:00Z', evaluationTime: 0 };
  const rule = { ...never, type: 'recording', name: 'fresh', query: 'up', health: 'unknown', labels: { 'a.b': 'C:\\dir"' } };
  const groups = [{ ...never, name: 'g', file: 'f', interval: 60, rules: [rule] }];
  const page = await open('about:blank');
  await page.route('**/api/v1/rules', (route) => route.fulfill({ json: { status: 'success', data: { groups } } }));
  const escaped = String.raw`"a.b"="C:\\dir\""`;
  for (const search of [escaped, 'C:\\dir']) {
    await page.goto(`${follower.url}/rules?${new URLSearchParams({ search })}`);
    await page.getByText('fresh').click();
    assert.equal(await page.locator('.label').innerText(), escaped);
  }
  await page.locator('.rules > header').getByText('not yet run on the evaluating node').waitFor();
  assert.doesNotMatch(await page.locator('main').innerText(), /\b(ago|never|took)\b/);
  await close(page);
});

test('a phone shows legend values on one line, and all figures of top queries', async () => {
  const expr = String.raw`label_replace(vector(-0.001234), "v", "C:\\dir", "", "")`;
  const page = await open(query({ expr, tab: 'graph' }), { viewport: { width: 390, height: 844 } });
  const cells = page.locator('button.entry > span');
  assert.equal(await cells.nth(0).innerText(), String.raw`v="C:\\dir"`);
  assert.ok((await cells.nth(1).boundingBox()).height < 30, 'the value wraps');
  await page.goto(`${follower.url}/queries`);
  assert.equal(await page.getByRole('region', { name: 'Top queries' }).evaluate((e) => e.scrollWidth - e.clientWidth), 0);
  await close(page);
});

test('the TSDB status page works before the first sample', async () => {
  const page = await open('tsdb-status');
  await page.route('**/api/v1/status/tsdb?*', async (route) => {
    const response = await route.fetch();
    const json = await response.json();
    Object.assign(json.data.headStats, { numSeries: 0, minTime: 2 ** 63, maxTime: -(2 ** 63) });
    await route.fulfill({ response, json });
  });
  await page.reload();
  assert.equal(await page.locator('.figures div', { hasText: 'Oldest sample' }).locator('dd').innerText(), '–');
  await close(page);
});

/** Opens the TSDB status page, and records the names of the admin calls that it makes. */
async function openAdminForm(name) {
  const page = await open('tsdb-status');
  const calls = [];
  page.on('request', (r) => calls.push(...r.url().split('/admin/tsdb/').slice(1)));
  const form = page.getByRole('region', { name });
  const preview = async (selectors) => {
    await form.getByLabel('Selectors').fill(selectors);
    await form.getByRole('button', { name: 'Preview' }).click();
  };
  return { page, form, calls, preview, dialog: page.getByRole('dialog') };
}

test('the delete form warns of a selector that matches everything', async () => {
  const { page, calls, preview, dialog } = await openAdminForm('Delete series');
  await preview('{cluster!="<b>test</b>"}');
  await dialog.getByText('This matches everything').waitFor();
  await dialog.getByText('{cluster!="<b>test</b>"} uses the external label').waitFor();
  await accessible(page, 'delete everything');
  assert.ok(await dialog.getByRole('button', { name: 'Delete' }).isDisabled());
  await dialog.getByRole('textbox').fill('delete everything');
  await dialog.getByRole('button', { name: 'Delete' }).click({ trial: true });
  await dialog.getByRole('button', { name: 'Cancel' }).click();
  await preview('no_such_metric');
  await dialog.getByText('No samples match').waitFor();
  assert.ok(await dialog.getByRole('button', { name: 'Delete' }).isDisabled());
  assert.deepEqual(calls, ['delete_series/preview', 'delete_series/preview']);
  await close(page);
});

test('the delete form deletes only the samples that were confirmed', async () => {
  const { page, form, calls, preview, dialog } = await openAdminForm('Delete series');
  const selector = 'scrape_series_added{job="app"}';
  const times = async () => {
    const { result } = await cluster.api(follower, `/query?consistency=linearizable&query=${selector}[1h]`);
    return result.flatMap((s) => s.values.map(([t]) => Math.round(t * 1000)));
  };
  await until('both targets are scraped', async () => (await cluster.api(follower, `/series?match[]=${selector}`)).length === 2);
  let end;
  // The first preview misses a series, as if that were imported afterward.
  const missOne = async (route) => {
    const json = await (await route.fetch()).json();
    json.data.series--;
    end = json.data.max_time;
    await route.fulfill({ json });
  };
  await page.route('**/delete_series/preview', missOne, { times: 1 });
  await preview(`${selector}\n\n${selector}`);
  await dialog.getByRole('button', { name: 'Delete' }).click();
  await dialog.getByText('More samples match than before').waitFor();
  await accessible(page, 'delete');
  assert.ok(!calls.includes('delete_series'));
  const later = await until('newer samples arrive', async () => (await times()).find((t) => t > end + 1000));
  const doomed = (await times()).filter((t) => t <= end).length;
  await dialog.getByRole('button', { name: 'Delete' }).click();
  const outcome = await form.getByText(/^Deleted/).innerText();
  assert.equal(outcome.replaceAll('\u202f', ''), `Deleted ${doomed} samples of 2 series.`);
  const left = await times();
  assert.ok(left.includes(later) && left.every((t) => t > end), `${left} are left after ${end}`);
  await close(page);
});

test('the admin forms explain bad input, a missing role and a disabled API', async () => {
  const { page, form, calls, preview } = await openAdminForm('Delete series');
  await form.getByLabel('End').fill('yesterday');
  await preview('up');
  await form.getByText('The end "yesterday" is not a time').waitFor();
  await form.getByLabel('End').clear();
  await preview('up{');
  await form.getByText('parse error').waitFor();
  await page.route('**/delete_series/preview', (route) => route.fulfill({ status: 403, body: 'rejected' }));
  await preview('up');
  await form.getByText('Access denied').waitFor();
  assert.ok(!calls.includes('delete_series'));
  await editResponses(page, '/cluster', ({ access }) => (access.admin_api = false));
  await page.reload();
  await form.getByText('Requires --web.enable-admin-api').waitFor();
  for (const name of ['Preview', 'Clean tombstones']) assert.ok(await page.getByRole('button', { name }).isDisabled());
  await close(page);
});

test('the picker fills in the times of the delete and backfill forms, and does not submit them', async () => {
  const page = await openIsolated('tsdb-status', { timezoneId: 'Asia/Tokyo', viewport: { width: 390, height: 844 } });
  const calls = [];
  await page.route('**/api/v1/admin/**', (route) => (calls.push(new URLSearchParams(route.request().postData()).get('end')), route.abort()));
  await page.getByTitle('Settings').click();
  await page.getByLabel('Local time (').check();
  await page.keyboard.press('Escape');
  // Only the delete form is in local time.
  for (const [where, submit, sent] of [['tsdb-status', 'Preview', '1709136123'], ['backfill', 'Start backfill', '1709168523']]) {
    await navigate(page, where);
    await page.locator('textarea').fill('up');
    await page.getByLabel('Start (').fill('2024-01-01');
    await page.getByLabel('End (').fill('2024-02-10 20:00');
    await page.getByTitle('Pick a date and time').last().click();
    assert.deepEqual(await layoutFaults(page), []);
    assert.equal(await page.getByLabel('Time of day').inputValue(), '20:00:00');
    await page.getByLabel('29 February 2024').click();
    await page.getByLabel('Time of day').fill('01:02:03');
    await page.keyboard.press('Enter');
    await until('the field is filled in', async () => (await page.getByLabel('End (').inputValue()) === '2024-02-29 01:02:03');
    await page.getByRole('button', { name: submit }).click();
    await page.getByText(/^The (preview failed|outcome is unknown)/).waitFor();
    assert.deepEqual(calls.splice(0), [sent]);
  }
  await close(page);
});

test('the clean form warns before it ends the undo window', async () => {
  const { page, form, calls, dialog } = await openAdminForm('Clean tombstones');
  const end = Date.UTC(2030, 5, 15);
  const hidden = { until: end, rules: [{ match: '', samples: 480, series: 2, local_bytes: 900, bucket_bytes: 0, removed_from: end }] };
  const data = { ...(await cluster.api(follower, '/status/retention')), hidden };
  const clean = dialog.getByRole('button', { name: 'Clean' });
  await page.route('**/status/retention', (route) => route.fulfill({ status: 500, body: 'broken' }));
  await form.getByRole('button').click();
  await dialog.getByText('Error fetching the retention policy').waitFor();
  assert.ok(await clean.isDisabled());
  await page.unroute('**/status/retention');
  await clean.click({ trial: true });
  // The window opens after the dialog has last asked.
  await page.route('**/status/retention', (route) => route.fulfill({ json: { status: 'success', data } }));
  await clean.dispatchEvent('click');
  await dialog.getByText(/hides about 480 samples.*2030-06-15/).waitFor();
  await accessible(page, 'clean');
  assert.ok(await clean.isDisabled());
  await dialog.getByLabel('Destroy the hidden samples').check();
  await clean.click({ trial: true });
  await dialog.getByRole('button', { name: 'Cancel' }).click();
  await page.unroute('**/status/retention');
  await form.getByRole('button').click();
  await dialog.getByRole('button', { name: 'Clean' }).click();
  await form.getByText('The blocks of all live nodes were cleaned').waitFor();
  assert.deepEqual(calls, ['clean_tombstones']);
  await close(page);
});

test('the cardinality page drills down from job to metric to label', async () => {
  const [metric, label, value] = ['<b>größe</b>."x"', 'http.<i>', '=1+1,"a"\n<img src=x>\\'];
  const q = JSON.stringify;
  cluster.moreMetrics = [value, 'b', 'c'].map((v) => `{${q(metric)},${q(label)}=${q(v)}} 1\n`).join('');
  const count = async (match) => (await cluster.api(follower, `/status/tsdb?match[]=${encodeURIComponent(match)}`)).totalSeries;
  await until('the series are stored', async () => (await count(`{${q(metric)}}`)) === 3 && (await count('code:app_requests:rate1m')) === 2);
  cluster.moreMetrics = '';

  const page = await open('cardinality');
  const click = (table, name) => page.getByRole('region', { name: table }).getByRole('link', { name, exact: true }).click();
  const active = (n) => page.locator('.figures div', { hasText: new RegExp(`^Active series${n}$`) }).waitFor();
  await page.getByText('Bytes are estimates').waitFor();
  await click('Jobs', 'app');
  await click('Metrics', metric);
  await active(3);
  await click('Labels', label);
  const values = page.locator('section', { hasText: `Values of ${label}` });
  assert.equal(await values.locator('td').first().textContent(), value);
  assert.equal(await page.locator('main b, main img').count(), 0);
  const saved = page.waitForEvent('download');
  await values.getByRole('button', { name: 'Export CSV' }).click();
  assert.ok(readFileSync(await (await saved).path(), 'utf8').includes(`\r\n"'${value.replaceAll('"', '""')}",1,`));

  await page.getByRole('link', { name: 'All series' }).click();
  await click('Jobs', '(none)');
  await click('Metrics', 'code:app_requests:rate1m');
  await active(2);
  const select = async (text) => (await page.getByLabel('Series selector').fill(text), page.keyboard.press('Enter'));
  await select('code:app_requests:rate1m{code="500"}');
  await active(1);
  await select('sum(');
  await page.getByRole('alert').getByText('parse error').waitFor();
  await close(page);
});

test('the long-term storage timeline shows local and uploaded ranges', async () => {
  const page = await open('tsdb-status');
  const lane = (name) => page.locator('.lane', { hasText: name });
  await lane('Local storage').locator('.local').waitFor({ state: 'attached' });
  await lane('Object storage').getByText('0 blocks').waitFor();

  // Inject a status that covers 100 days of data.
  const end = Date.now();
  const day = (n) => end - (100 - n) * 864e5;
  const history = {
    local: [{ from: day(90), to: end }], until: day(99), blocks: 45, bytes: 2 ** 40, ranges: [{ from: day(0), to: day(60) }, { from: day(66), to: day(99) }],
    changes: 3, changed: [{ from: day(10), to: day(12) }], missing: [{ from: day(20), to: day(30) }], err: 'access <b>denied</b>',
    foreign_blocks: 7, awaiting_adoption: 1, warnings: ['another <b>writer</b>'],
  };
  await page.route('**/api/v1/cluster', async (route) => {
    const response = await route.fetch();
    const json = await response.json();
    for (const n of json.data.nodes) n.history = history;
    json.data.findings = [{ severity: 'critical', text: 'blocks are missing from object storage' }];
    await route.fulfill({ response, json });
  });
  await page.reload();
  await lane('Object storage').getByText('1.0 TiB in 45 blocks').waitFor();
  const text = (ms) => new Date(ms).toISOString().slice(0, 19).replace('T', ' ');
  await page.getByText(`queries that need them fail: ${text(day(20))} to ${text(day(30))}.`).waitFor();
  await page.getByText('3 deletes and imports have not been applied to object storage').waitFor();
  await page.getByText('Not uploaded yet: the most recent 1d 0h').waitFor();
  await page.getByText(`Gaps without samples: ${text(day(60))} to ${text(day(66))}.`).waitFor();
  await page.getByText('access <b>denied</b>').waitFor();
  await page.getByText('7 foreign blocks are read-only until deucalion bucket adopt is run.').waitFor();
  await page.getByText('cannot be applied to 1 unadopted block.').waitFor();
  await page.getByText('another <b>writer</b>').waitFor();
  /** Returns the start and end of the first mark of a kind, as percentages of the lane's width. */
  const at = async (name, mark) => {
    const [bar, part] = await Promise.all([lane(name).locator('.bar').boundingBox(), lane(name).locator(`.bar .${mark}`).first().boundingBox()]);
    return [part.x - bar.x, part.x + part.width - bar.x].map((x) => Math.round((x / bar.width) * 100));
  };
  assert.deepEqual(
    [await at('Local storage', 'local'), await at('Object storage', 'uploaded'), await at('Object storage', 'missing')],
    [[90, 100], [0, 60], [20, 30]],
  );
  await accessible(page, 'history');
  await page.getByRole('button', { name: '2 days' }).click();
  assert.deepEqual([await at('Local storage', 'local'), await at('Object storage', 'unuploaded')], [[0, 100], [50, 100]]);
  await page.getByRole('link', { name: 'Cluster' }).first().click();
  await page.getByText('Blocks are missing from object storage').waitFor();
  await close(page);
});

test('HA replicas are listed, and marked as silent unless all are silent', async () => {
  const page = await open('cluster');
  await page.getByText(/All 3 nodes are healthy/).waitFor();
  assert.equal(await page.getByRole('heading', { name: 'HA replicas' }).count(), 0);

  const now = Date.now();
  const long = `<b>${'prometheus-'.repeat(30)}</b>`;
  let senders = [{ name: 'a', newest: now, series: 1234 }, { name: long, newest: now - 36e5, series: 0 }];
  await page.route('**/api/v1/cluster', async (route) => {
    const response = await route.fetch();
    const json = await response.json();
    assert.deepEqual(json.data.senders, []);
    json.data.senders = senders;
    await route.fulfill({ response, json });
  });
  await pollNow(page);
  const table = page.getByRole('region', { name: 'HA replicas' });
  await table.getByRole('row', { name: /^a \d+s ago 1.234$/ }).waitFor();
  await table.getByRole('row', { name: `${long} silent 1h 00m ago 0` }).waitFor();
  assert.ok((await page.evaluate(() => document.documentElement.scrollWidth - innerWidth)) <= 0);
  await accessible(page, 'senders');
  senders = senders.map((s) => ({ ...s, newest: now - 36e5 })); // Now all replicas are silent.
  await pollNow(page);
  await until('no replica is marked', async () => (await table.getByText('silent').count()) === 0);
  await close(page);
});

test('a settings mismatch is reported for the affected node', async () => {
  const page = await open('cluster', { viewport: { width: 390, height: 800 } });
  await page.getByText(/All 3 nodes are healthy/).waitFor();
  await page.route('**/api/v1/cluster', async (route) => {
    const response = await route.fetch();
    const json = await response.json();
    json.data.nodes.find((n) => n.id === 'n2').settings_differences = [{ setting: 'web.remote-write-receiver.replica-label', value: 'not set', in_effect: 'replica' }];
    json.data.findings = [{ severity: 'warning', text: 'web.remote-write-receiver.replica-label is not set on node n2', remedy: 'configure all nodes alike' }];
    await route.fulfill({ response, json });
  });
  await pollNow(page);
  await page.locator('.health.warn').getByText('web.remote-write-receiver.replica-label is not set on node n2.', { exact: true }).waitFor();
  await page.getByText('Configure all nodes alike.', { exact: true }).waitFor();
  await page.getByRole('article', { name: 'Node n2' }).getByText('not set on this node, replica in effect').waitFor();
  assert.ok((await page.evaluate(() => document.documentElement.scrollWidth - innerWidth)) <= 0);
  await accessible(page, 'settings');
  await close(page);
});

test('a rollout shows the configuration in effect and the sections that differ', async () => {
  const page = await open('cluster', { viewport: { width: 390, height: 800 } });
  await page.getByText(/Configuration in effect: [0-9a-f]{16}\. All nodes agree\./).waitFor();
  await page.route('**/api/v1/cluster', async (route) => {
    const response = await route.fetch();
    const json = await response.json();
    json.data.configuration.agreed = false;
    json.data.configuration.nodes = [
      { id: 'n1', state: 'agrees', own: [{ section: 'scrape_configs', items: ['ipmi'] }] },
      { id: 'n2', state: 'differs', differences: [{ section: 'rule_files' }, { section: 'scrape_configs', items: ['api', 'web'], omitted: 3 }] },
      { id: 'n3', state: 'reload_failed' },
    ];
    json.data.findings = [
      { severity: 'warning', node: 'n2', text: 'node n2 differs in rule_files, scrape_configs (api, web and 3 more)' },
      { severity: 'warning', node: 'n3', text: 'node n3 failed its last reload' },
    ];
    await route.fulfill({ response, json });
  });
  await pollNow(page);
  await page.getByText('Node n2 differs in rule_files, scrape_configs').waitFor();
  await page.getByText('Node n3 failed its last reload').waitFor();
  await page.getByText('1 of 3 nodes agree.').waitFor();
  await page.getByRole('article', { name: 'Node n2' }).getByText('api, web and 3 more').waitFor();
  await page.getByRole('article', { name: 'Node n1' }).getByText('ipmi').waitFor();
  assert.ok((await page.evaluate(() => document.documentElement.scrollWidth - innerWidth)) <= 0);
  await accessible(page, 'rollout');
  await close(page);
});

test('a degraded node is shown with the reason, detail and duration', async () => {
  const page = await open('cluster', { viewport: { width: 390, height: 800 } });
  await page.getByText(/All 3 nodes are healthy/).waitFor();
  const since = new Date(Date.now() - 2 * 36e5).toISOString();
  const degraded = [
    { reason: 'slow_fsync', detail: 'a write to the Raft log takes 1s', since },
    { reason: 'cannot_notify', detail: `it sends alerts to http://${'a'.repeat(80)} through node n1`, since },
  ];
  await page.route('**/api/v1/cluster', async (route) => {
    const response = await route.fetch();
    const json = await response.json();
    json.data.nodes.find((n) => n.id === 'n2').degraded = degraded;
    json.data.findings = degraded.map((d) => ({ severity: 'warning', node: 'n2', text: `node n2 is degraded (${d.reason}): ${d.detail}` }));
    await route.fulfill({ response, json });
  });
  await pollNow(page);
  for (const { reason } of degraded) await page.getByText(`Node n2 is degraded (${reason})`).waitFor();
  assert.equal(await page.getByText(/healthy/).count(), 0);
  const card = page.getByRole('article', { name: 'Node n2' });
  for (const { reason, detail } of degraded) {
    await card.getByText(`${reason} for 2h`).waitFor();
    await card.getByText(detail).waitFor();
  }
  assert.equal(await page.getByRole('heading', { name: 'Degraded' }).count(), 1);
  assert.equal(await card.locator('header .dot.warn').count(), 1);
  assert.ok((await page.evaluate(() => document.documentElement.scrollWidth - innerWidth)) <= 0);
  await accessible(page, 'degraded');
  await close(page);
});

test('a node without a quorum is not called up to date, and island mode is shown', async () => {
  const page = await open('cluster');
  await page.getByText(/All 3 nodes are healthy/).waitFor();
  let island = {};
  await page.route('**/api/v1/cluster', async (route) => {
    const response = await route.fetch();
    const json = await response.json();
    Object.assign(json.data, { leader: '', reachable_voters: 1, failure_tolerance: 0 });
    for (const n of json.data.nodes) Object.assign(n, n.id === 'n2' ? { role: 'follower', lag: 0, island } : { role: 'unreachable' });
    json.data.findings = [{ severity: 'critical', text: '1 of 3 voters are available' }];
    json.data.nodes.find((n) => n.id === 'n2').degraded = [{ reason: 'rules_differ', since: new Date().toISOString(), detail: 'reload it' }];
    Object.assign(json.data.configuration.nodes.find((n) => n.id === 'n2'), { state: 'differs', differences: [{ section: 'rules' }] });
    if (island.since) json.data.findings.push({ severity: 'critical', node: 'n2', text: 'node n2 is in island mode' });
    await route.fulfill({ response, json });
  });
  await pollNow(page);
  const card = page.getByRole('article', { name: 'Node n2' });
  await card.getByText('no quorum').waitFor();
  await card.getByText('not compared').waitFor();
  assert.equal(await page.getByText('up to date').count(), 0);
  assert.equal(await card.getByText('Island mode').count(), 0);
  island = { since: new Date(Date.now() - 2 * 36e5).toISOString() };
  await pollNow(page);
  await page.getByText('n2 is in island mode').waitFor();
  await card.getByText('for 2h').waitFor();
  await card.getByText('runs its own').waitFor();
  assert.doesNotMatch(await card.innerText(), /differ|degraded/i);
  await accessible(page, 'island');
  await close(page);
});

test('the initial download is small, and 100 series of 1,000 points render quickly', async () => {
  const page = await openIsolated('about:blank');
  const downloads = [];
  page.on('response', (r) => {
    if (!new URL(r.url()).pathname.includes('/api/')) downloads.push(r.request().sizes());
  });
  await page.goto(`${follower.url}/${query({ expr: 'up', tab: 'table' })}`);
  await page.locator('.cm-content').waitFor();
  const first = (await Promise.all(downloads)).reduce((sum, sizes) => sum + sizes.responseBodySize, 0);
  assert.ok(first > 10_000 && first < 200_000, `the first page has ${first} bytes`);

  const expr = '{__name__=~"deucalion_cluster_(proposal|read_index)_duration_seconds_bucket"}';
  await page.goto(`${follower.url}/${query({ expr, tab: 'graph', range_input: '1m', res_type: 'custom', res_step: '0.06' })}`);
  const canvas = page.locator('.u-over:not([data-old])');
  await canvas.waitFor();
  assert.ok((await page.locator('button.entry').count()) >= 100);
  // Measure the CPU time of scripts instead of wall time, because the machine may be busy.
  const cdp = await page.context().newCDPSession(page);
  await cdp.send('Performance.enable', { timeDomain: 'threadTicks' });
  const spent = async () => (await cdp.send('Performance.getMetrics')).metrics.find((m) => m.name === 'ScriptDuration').value * 1000;
  const times = [];
  for (const colorScheme of ['dark', 'light', 'dark', 'light', 'dark', 'light']) {
    await canvas.evaluate((e) => (e.dataset.old = ''));
    const before = await spent();
    await page.emulateMedia({ colorScheme }); // Changing the color scheme redraws the graph.
    await canvas.waitFor();
    times.push(Math.round((await spent()) - before));
  }
  console.log(`first page ${first} bytes, graph in ${times} ms`);
  assert.ok(Math.min(...times) < 100, `drawn in ${times} ms`);
  await close(page);
});

test('the backfill page explains bad input, resumes after a failure, and shows names as text', async () => {
  const page = await open('backfill');
  const name = '=<img src=x> "a"';
  const start = async (expr) => {
    await page.locator('textarea').fill(JSON.stringify({ groups: [{ name, interval: '1h', rules: [{ record: name, expr }] }] }));
    await page.getByRole('button', { name: 'Start backfill' }).click();
  };
  const end = Math.floor(Date.now() / 3_600_000 - 2) * 3600;
  await page.getByLabel('Start (').fill(String(end - 72 * 3600));
  await page.getByLabel('End (').fill(String(end - 1));
  await start('sum(');
  await page.getByText('could not parse expression').waitFor();

  let requests = 0;
  await page.route('**/admin/rules/backfill', (route) => (++requests === 2 ? route.abort() : route.continue()));
  await start('vector(1)');
  await page.getByRole('heading', { name: 'Stopped' }).waitFor();
  await page.getByRole('button', { name: 'Resume' }).click();
  await page.getByRole('heading', { name: 'Finished' }).waitFor();
  const [group, record, written, existing] = await page.getByRole('cell').allTextContents();
  assert.deepEqual([group, record, Number(written) + Number(existing)], [name, name, 72]);

  await start('vector(2)');
  await page.getByText('Existing samples differ').waitFor();
  const command = await page.getByRole('region', { name: 'Repair' }).locator('pre').textContent();
  assert.match(command, /--dry-run/);
  execFileSync('sh', ['-c', `${command.replace('deucalion', '"$0"').replace('--dry-run', '--yes')} --allow-all`, binary]);
  await page.getByRole('button', { name: 'Backfill the deleted range' }).click();
  await page.getByText('Wrote 72 samples.').waitFor();
  assert.equal(await page.getByRole('cell').nth(2).textContent(), '72');

  await page.getByLabel('Rule group').selectOption({ label: `app (${path.join(dir, 'rules.yml')})` });
  await page.getByLabel('Start (').fill(String(end - 60));
  await page.getByRole('button', { name: 'Start backfill' }).click();
  await page.getByText('skipped 2 alerting rules').waitFor();
  await page.getByText('Some rules returned no samples').waitFor();
  await close(page);
});

test('the UI keeps working when the leader is killed, and admin actions ask for confirmation', async () => {
  const page = await open('cluster');
  await page.getByText(/All 3 nodes are healthy/).waitFor();
  const old = await cluster.leader(follower);
  await old.kill();
  await page.getByText(`2 of 3 voters are available (unavailable: ${old.name}): one more failure stops all writes`, { exact: false }).first().waitFor();
  await page.getByRole('link', { name: 'Query' }).click();
  await page.locator('.cm-content').click();
  await page.keyboard.type('vector(42)');
  await page.keyboard.press('Escape');
  await page.getByRole('button', { name: 'Execute' }).click();
  await page.getByRole('region', { name: 'Result' }).getByText('42', { exact: true }).waitFor();

  await page.getByRole('link', { name: 'Cluster' }).first().click();
  await page.getByRole('button', { name: 'Remove node' }).click();
  await page.getByRole('dialog').getByText('only if it is permanently lost').waitFor();
  await accessible(page, 'dialog');
  await page.getByRole('button', { name: 'Cancel' }).click();
  old.start();
  await page.getByText(/All 3 nodes are healthy/).waitFor({ timeout: 120_000 });

  const next = cluster.nodes.find((n) => n.name !== follower.name && n.name !== old.name);
  const card = page.getByRole('article', { name: `Node ${(await cluster.leader(follower)) === next ? follower.name : next.name}` });
  await card.getByRole('button', { name: 'Make leader' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Transfer' }).click();
  await page.getByText(/Leadership transferred to/).waitFor();
  await page.getByRole('button', { name: 'Close' }).click();
  await close(page);
});

test('the UI links to the other nodes when its own node is killed', async () => {
  const page = await open('alerts');
  await page.getByText('AppRunning').waitFor();
  await follower.kill();
  await pollNow(page);
  await page.getByText(`${follower.name} is unreachable.`).waitFor();
  const other = cluster.nodes.find((n) => n !== follower);
  await page.getByRole('link', { name: other.name, exact: true }).click();
  await page.getByText('AppRunning').waitFor();
  assert.ok(page.url().startsWith(other.url));
  await close(page);
});

test('without a quorum, the pages show the local data and say so', async () => {
  const [survivor, ...others] = cluster.nodes.filter((n) => n !== follower);
  await Promise.all([follower, ...others].map((n) => n.kill()));
  await until('the node refuses queries', async () => (await fetch(`${survivor.url}/api/v1/query?query=up`)).status === 503);
  const page = await open('about:blank');
  // The notice must not depend on the setting for query warnings.
  await page.goto(`${survivor.url}/query`);
  await page.getByTitle('Settings').click();
  await page.getByLabel('Show query warnings').uncheck();
  const results = { table: '.value', graph: 'button.entry', explain: '.costs:has-text("1 series")' };
  const views = Object.entries(results).map(([tab, result]) => [query({ expr: 'app_build_info', tab }), result]);
  for (const [where, result] of [...views, ['explore', '.metrics a']]) {
    await navigate(page, where);
    await page.getByText(`No quorum: this is the local data of ${survivor.name}.`).waitFor();
    await page.locator(result).first().waitFor();
  }
  await navigate(page, 'cluster');
  await page.getByText("The nodes' configurations cannot be compared without a quorum.").waitFor();
  await navigate(page, 'backfill');
  await page.getByText('This needs a quorum').waitFor();
  assert.ok(await page.getByRole('button', { name: 'Start backfill' }).isDisabled());
  await page.getByRole('link', { name: 'Query' }).click();
  await page.locator('.cm-content').pressSequentially('app_build_i');
  await page.getByRole('option', { name: /app_build_info/ }).first().waitFor();
  await close(page);
});

test('the UI works with TLS and basic authentication', async () => {
  const [web, nodes] = await freePorts(2);
  const file = (name, text) => (text && writeFileSync(path.join(dir, name), text), path.join(dir, name));
  execFileSync('openssl', [
    'req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes', '-days', '2', '-subj', '/CN=127.0.0.1',
    '-addext', 'subjectAltName=IP:127.0.0.1', '-keyout', file('key.pem'), '-out', file('cert.pem'),
  ], { stdio: 'ignore' });
  // The password is "test". The hash is from the Prometheus documentation.
  const config = file('web.yml', `tls_server_config: {cert_file: cert.pem, key_file: key.pem}
basic_auth_users: {admin: $2b$12$hNf2lSsxfm0.i4a.1kVpSOVyBCfIB51VRjgBUyv6kdnyTlgWj81Ay}
`);
  const node = new Node('secure', dir, [
    `--storage.tsdb.path=${path.join(dir, 'secure')}`, `--web.config.file=${config}`, `--web.listen-address=127.0.0.1:${web}`,
    `--cluster.listen-address=127.0.0.1:${nodes}`,
  ]);
  node.start();
  try {
    const options = { ignoreHTTPSErrors: true, httpCredentials: { username: 'admin', password: 'test' } };
    const page = await openIsolated('about:blank', options);
    await until('the node serves the UI', () => page.goto(`https://127.0.0.1:${web}/`));
    await page.goto(`https://127.0.0.1:${web}/cluster`);
    await page.getByText('This node is healthy.').first().waitFor();
    await close(page);

    const linked = await openIsolated(`https://admin:test@127.0.0.1:${web}/${query({ expr: '6 * 7' })}`, { ignoreHTTPSErrors: true });
    await linked.getByText('42', { exact: true }).waitFor();
    await linked.getByRole('link', { name: 'Cluster' }).first().click();
    await linked.getByText('This node is healthy.').first().waitFor();
    await close(linked);
  } finally {
    await node.kill();
  }
});
