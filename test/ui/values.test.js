// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Tests how the UI shows, sorts and exports sample values, and how it reads times.
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { until } from './cluster.js';
import { accessible, close, cluster, dir, editResponses, follower, navigate, open, openIsolated, param, query, setUp, type } from './suite.js';

// The app's histogram is stored twice: as classic series, and as a native one with custom buckets.
setUp(async () => {
  cluster.moreMetrics = `# TYPE size histogram
size_bucket{le="0.5"} 1
size_bucket{le="1048576.0"} 123457
size_bucket{le="+Inf"} 123464
size_count 123464
size_sum 25273532416
`;
  const file = path.join(dir, 'prometheus.yml');
  const job = '- job_name: app\n';
  writeFileSync(file, readFileSync(file, 'utf8').replace(job, `${job}  convert_classic_histograms_to_nhcb: true\n  always_scrape_classic_histograms: true\n`));
  cluster.nodes.forEach((n) => n.process.kill('SIGHUP'));
  await until('the histogram has some history', async () => (await cluster.api(follower, '/query?query=size offset 2s')).result.length);
});

/** Returns an expression with one series per entry, whose label has the entry's key as its value. */
const series = (values, label = 'n') =>
  Object.entries(values).map(([name, expr]) => `label_replace(vector(${expr}), "${label}", ${JSON.stringify(name)}, "", "")`).join(' or ');

const graph = (expr, params) => query({ expr, tab: 'graph', ...params });
const fixedHour = { end_input: '2024-01-01 01:00:00', range_input: '1h' };
const start = Date.UTC(2024, 0, 1) / 1000;

/** Waits until read returns the expected value, and shows the difference if it never does. */
async function eventually(read, expected) {
  await until(JSON.stringify(expected), async () => (assert.deepEqual(await read(), expected), true), 20_000);
}

/** Moves the mouse to a point of the plot, given as parts of its width and of its height from the top. */
async function hover(page, x, y) {
  const box = await page.locator('.u-over').boundingBox();
  await page.mouse.move(box.x + x * box.width, box.y + y * box.height);
  return page.locator('.tip:visible div').last().textContent({ timeout: 1000 });
}

/** Returns whether a series is drawn at each point. The grid is gray, and series have a color. */
const painted = (page, points) =>
  page.locator('.uplot').evaluate((plot, points) => {
    const canvas = plot.querySelector('canvas');
    const outer = canvas.getBoundingClientRect();
    const inner = plot.querySelector('.u-over').getBoundingClientRect();
    return points.map(([x, y]) => {
      const [left, top] = [inner.x - outer.x + x * inner.width, inner.y - outer.y + y * inner.height];
      const { data } = canvas.getContext('2d').getImageData(left, top - 3, 1, 7);
      return Array.from({ length: 7 }, (_, i) => data.slice(4 * i, 4 * i + 4)).some(([r, g, b, a]) => a > 50 && Math.max(r, g, b) - Math.min(r, g, b) > 60);
    });
  }, points);

/** Returns the lines of the exported file, with "T" in place of timestamps. */
async function exported(page) {
  const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('button', { name: 'Export CSV' }).click()]);
  return readFileSync(await download.path(), 'utf8').trim().replace(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, 'T').split('\r\n');
}

async function retype(page, field, text) {
  await field.click();
  await page.keyboard.press('ControlOrMeta+a');
  await type(page, text);
  await page.keyboard.press('Enter');
}

test('the table and the legend sort all values, with NaN last', async () => {
  const expr = series({ a: 'NaN', b: 7, c: '-Inf', d: 0, e: 'NaN', f: '+Inf', g: -3, h: 1e25, i: 999999 });
  const page = await open(query({ expr, tab: 'table' }));
  const values = () => page.locator('td .value').allTextContents();
  const ascending = ['-Inf', '-3', '0', '7', '999999', '1e+25', '+Inf'];
  await page.getByRole('button', { name: 'Value' }).click();
  await eventually(values, [...ascending.toReversed(), 'NaN', 'NaN']);
  await page.getByRole('button', { name: 'Value' }).click();
  await eventually(values, [...ascending, 'NaN', 'NaN']);

  await navigate(page, graph(expr));
  for (const [i, name] of ['last', 'mean', 'max'].entries()) {
    await page.getByRole('button', { name, exact: true }).click();
    await eventually(() => page.locator(`button.entry > :nth-child(${i + 2})`).allTextContents(), ['+Inf', '1e+25', '1M', '7', '0', '-3', '-Inf', 'NaN', 'NaN']);
  }
  await close(page);
});

test('a graph has an axis and shows all digits, however large or small its values are', async () => {
  const page = await openIsolated('about:blank');
  await page.addInitScript(() => {
    const { fillText } = CanvasRenderingContext2D.prototype;
    window.labels = new Set();
    CanvasRenderingContext2D.prototype.fillText = function (text, x, y) {
      if (this.textAlign === 'right') window.labels.add(text);
      fillText.call(this, text, x, y);
    };
  });
  await page.goto(`${follower.url}/query`);
  const labels = { 25273532416: '20G', 0.123456789012: '0.1', '1e+25': '1e+25', '-1e+300': '-1e+300', '1e-40': '1e-40' };
  for (const [value, label] of Object.entries(labels)) {
    await navigate(page, graph(`vector(${value})`));
    await eventually(() => hover(page, 0.5, 0.5), `${value} value`);
    await eventually(() => page.evaluate((label) => window.labels.has(label) || [...window.labels], label), true);
  }
  await close(page);
});

test('a histogram with custom buckets has the bands of its classic twin, and exact numbers', async () => {
  const page = await open('query');
  for (const expr of ['size', 'size_bucket']) {
    await navigate(page, graph(expr, { display_mode: 'heatmap', range_input: '2s' }));
    await eventually(() => hover(page, 0.9, 0.85), '1 from -Inf to 0.5');
    await eventually(() => hover(page, 0.9, 0.5), '123456 from 0.5 to 1048576');
    await eventually(() => hover(page, 0.9, 0.15), '7 from 1048576 to +Inf');
  }
  await navigate(page, graph('size * -1', { range_input: '2s' }));
  await eventually(() => hover(page, 0.9, 0.15), '-7 from 1048576 to +Inf');

  await navigate(page, query({ expr: 'size', tab: 'table' }));
  await eventually(() => page.locator('.sums > span').allTextContents(), ['count 123464', 'sum 25273532416', 'mean 204.7k']);
  assert.deepEqual(await page.locator('.histogram td').allTextContents(), ['[-Inf, 0.5]', '1', '(0.5, 1048576]', '123456', '(1048576, +Inf]', '7']);
  await page.getByRole('button', { name: 'Linear' }).click();
  const bars = () => page.locator('.histogram rect').evaluateAll((all) => all.map((r) => [r.x.baseVal.value, r.width.baseVal.value]));
  await eventually(bars, [[0, 98], [100, 798], [900, 98]]);
  await close(page);
});

test('negative buckets and a zero bucket without width are drawn', async () => {
  const page = await open('query');
  // The text format, which the app exposes, has no exponential buckets.
  const buckets = [[1, '-2', '-1', '3'], [3, '-0', '0', '4'], [0, '1', '2', '5']];
  const edit = ({ result }) => result.flatMap((s) => s.histograms ?? [s.histogram]).forEach(([, h]) => (h.buckets = buckets));
  await editResponses(page, '/query', edit);
  await editResponses(page, '/query_range', edit);
  await navigate(page, graph('size', { range_input: '2s' }));
  await eventually(() => hover(page, 0.9, 0.9), '3 from -2 to -1');
  await eventually(() => hover(page, 0.9, 0.5), '4 from 0 to 0');
  await eventually(() => hover(page, 0.9, 0.1), '5 from 1 to 2');

  await navigate(page, query({ expr: 'size', tab: 'table' }));
  await page.getByRole('button', { name: 'Linear' }).click();
  const bars = () => page.locator('.histogram rect').evaluateAll((all) => all.map((r) => [r.x.baseVal.value, r.height.baseVal.value > 0.5]));
  await eventually(bars, [[0, true], [500, true], [750, true]]);
  await close(page);
});

test('the graph and the table export floats and histograms as numbers', async () => {
  const expr = `sum(size) or ${series({ a: '+Inf', b: '-Inf', c: 'NaN', d: -25273532416 }, 'count')}`;
  const page = await open('query');
  for (const tab of ['graph', 'table']) {
    await navigate(page, query({ expr, tab, range_input: '2s' }));
    const [header, ...rows] = await exported(page);
    assert.equal(header, 'label_count,timestamp,value,count,sum,"bucket [-Inf, 0.5]","bucket (0.5, 1048576]","bucket (1048576, +Inf]"');
    const expected = [',T,,123464,25273532416,1,123456,7', 'a,T,+Inf,,,,,', 'b,T,-Inf,,,,,', 'c,T,NaN,,,,,', 'd,T,-25273532416,,,,,'];
    assert.deepEqual([...new Set(rows)].sort(), expected, tab);
  }
  await close(page);
});

test('an export keeps labels as text, in columns with distinct names', async () => {
  const converted = ['007', '1.10', '1e5', '-5', '+Inf', '=1+1', ' =1', '@a', '2026-01-31', '10:30', '5%', 'MARCH1', 'true', '1234567890123456789', "'a"];
  const plain = ['200', 'node1', '10.0.0.1:9100', 'v1.10', '/api', 'may'];
  const page = await open(query({ expr: series(Object.fromEntries([...converted, ...plain].map((text) => [text, 1]))), tab: 'table' }));
  const expected = [...converted.map((text) => `'${text}`), ...plain].map((cell) => `${cell},T,1`);
  assert.deepEqual((await exported(page)).slice(1).sort(), expected.sort());

  const expr = ['value', 'label_value', 'timestamp', 'constructor'].map((name, i) => series({ x: i }, name)).join(' or ');
  await navigate(page, query({ expr, tab: 'table' }));
  assert.deepEqual(await exported(page), ['constructor,label_value,label_timestamp,label_label_value,timestamp,value', ',,,x,T,0', ',x,,,T,1', ',,x,,T,2', 'x,,,,T,3']);
  await close(page);
});

test('an axis that starts at 0 shows negative values', async () => {
  const page = await open(graph('vector(-5)', { y_axis_min: 0 }));
  await eventually(() => hover(page, 0.5, 0.92), '-5 value');
  await navigate(page, graph(series({ a: -5, b: 5 }), { y_axis_min: 0 }));
  await eventually(() => hover(page, 0.5, 0.92), '-5 n="a"');
  await eventually(() => hover(page, 0.5, 0.08), '5 n="b"');
  await close(page);
});

test('a stacked series keeps its gaps, and the series above it fills them', async () => {
  const firstHalf = `(${series({ a: 5 })}) and on () vector(time()) < ${start + 1800}`;
  const page = await open(graph(firstHalf, { ...fixedHour, display_mode: 'stacked' }));
  await eventually(() => painted(page, [[0.27, 0.6], [0.77, 0.6], [0.77, 1]]), [true, false, false]);
  await navigate(page, graph(`${firstHalf} or ${series({ b: 5 })}`, { ...fixedHour, display_mode: 'stacked' }));
  await eventually(() => painted(page, [[0.27, 0.3], [0.27, 0.8], [0.77, 0.3], [0.77, 0.8]]), [true, true, false, true]);
  await close(page);
});

test("the legend's filter and selection never hide a new result", async () => {
  const nine = series(Object.fromEntries([...'abcdefghi'].map((name, i) => [name, i])));
  const page = await open(graph(nine));
  const shows = (n) => eventually(() => page.getByRole('group', { name: `Graph of ${n} series` }).count(), 1);
  const entry = (name) => page.locator('button.entry', { hasText: `n="${name}"` });
  await retype(page, page.getByLabel('Filter series'), 'n=c');
  await shows(1);
  await page.locator('.cm-content').fill(series({ a: 1, b: 2, x: 3 }));
  await page.getByRole('button', { name: 'Execute' }).click();
  await shows(3);

  // An isolated series stays so in another time range, but only if it exists there.
  await navigate(page, graph(`${series({ a: 1, b: 2 })} or (${series({ c: 3 })}) and on () vector(time()) > ${start + 900}`, fixedHour));
  await entry('c').click();
  await shows(1);
  await Promise.all([page.waitForResponse('**/query_range'), page.getByLabel('End time: earlier').click()]);
  await page.getByText('Showing 1 of 3 series').waitFor();
  await page.getByLabel('End time: earlier').click();
  await shows(2);
  await entry('a').click();
  await shows(1);
  await page.getByRole('button', { name: 'Show all' }).click();
  await shows(2);
  await close(page);
});

test('the query page refuses a time that does not exist or is ambiguous', async () => {
  const page = await openIsolated(graph('time()', fixedHour), { timezoneId: 'Europe/Berlin' });
  const field = page.getByRole('textbox', { name: 'End time', exact: true });
  const enter = async (text) => (await field.fill(text), field.press('Enter'));
  const refused = async (text, reason) => {
    const before = param(page, 'end_input');
    await enter(text);
    await eventually(async () => (await page.getByRole('alert').textContent({ timeout: 1000 })).startsWith(`"${text}" ${reason}`), true);
    assert.equal(param(page, 'end_input'), before);
  };
  const accepted = async (text, utc) => {
    await enter(text);
    await eventually(() => param(page, 'end_input'), utc);
    await eventually(() => page.getByRole('alert').count(), 0);
  };
  for (const text of ['2026-02-31', '2025-02-29 10:00', '2026-01-31 24:00', '2026-04-31T00:00:00Z']) await refused(text, 'does not exist');
  for (const text of ['7', '20260131', '1769868300000']) await refused(text, 'is not a time');
  await accepted('2024-02-29 9:05', '2024-02-29 09:05:00');
  await accepted('2024-03-01T00:30:00.5-05:30', '2024-03-01 06:00:00');
  await accepted('1709168523', '2024-02-29 01:02:03');
  const bookmark = page.url();
  await page.goto(bookmark.replaceAll('2024-02-29', '2024-02-31'));
  await page.getByRole('alert').getByText('"2024-02-31 01:02:03" does not exist.').waitFor();
  await page.goto(bookmark);

  await page.getByTitle('Settings').click();
  await page.getByLabel('Local time (').check();
  await page.keyboard.press('Escape');
  await refused('2024-03-31 02:30', 'does not exist in your time zone');
  await accepted('2024-03-31 03:00', '2024-03-31 01:00:00');
  await refused('2024-10-27 02:30', 'occurs twice in your time zone. Type it with +02:00 or +01:00');
  await accepted('2024-10-27 02:30+01:00', '2024-10-27 01:30:00');
  await eventually(() => field.inputValue(), '2024-10-27 02:30:00+01:00');
  await close(page);
});

test('the delete and backfill forms send nothing until their times are valid', async () => {
  const page = await open('query');
  const sent = [];
  await page.route(/\/(delete_series\/preview|rules\/backfill)$/, (route) => {
    const body = new URLSearchParams(route.request().postData());
    sent.push([body.get('start'), body.get('end')]);
    return route.fulfill({ status: 400, json: { status: 'error', error: 'recorded' } });
  });
  for (const [where, startText, startSent] of [['tsdb-status', '2024-01-01', String(start)], ['backfill', '30d', '30d']]) {
    await navigate(page, where);
    await page.locator('textarea').fill('up');
    await page.getByLabel('Start (').fill(startText);
    await retype(page, page.getByLabel('End ('), '2026-02-31');
    await page.getByText('The end "2026-02-31" does not exist.').waitFor({ timeout: 20_000 });
    await retype(page, page.getByLabel('End ('), '7');
    await page.getByText('The end "7" is not a time').waitFor();
    await retype(page, page.getByLabel('End ('), '2024-01-01 00:05');
    await page.getByText('recorded').waitFor();
    assert.deepEqual(sent.splice(0), [[startSent, String(start + 300)]]);
  }
  await close(page);
});

const twoGraphs = (first, second) => `${graph(first, fixedHour)}&${graph(second, fixedHour).replace('query?', '').replaceAll('g0.', 'g1.')}`;
const params = (page, name) => [0, 1].map((i) => new URL(page.url()).searchParams.get(`g${i}.${name}`));

test('with two graphs, a drag zooms the one that it is in, and no change undoes another', async () => {
  const page = await open('query');
  for (const dragged of [0, 1]) {
    await navigate(page, twoGraphs('vector(1)', 'vector(2)'));
    await eventually(() => page.locator('.u-over').count(), 2);
    const plot = page.locator('.u-over').nth(dragged);
    await plot.hover({ position: { x: 100, y: 50 } });
    const box = await plot.boundingBox();
    await page.mouse.down();
    await page.mouse.move(box.x + 100 + box.width / 4, box.y + 60, { steps: 5 });
    assert.equal(await page.locator('.u-cursor-x:not(.u-off)').count(), 2, 'both graphs show the cursor');
    await page.mouse.up();
    await eventually(() => params(page, 'range_input').map((range) => range.replace(/^1[45]m.*/, '15m')), ['1h', '1h'].with(dragged, '15m'));
  }

  // Both clicks happen before the page is rendered again.
  await navigate(page, twoGraphs('vector(1)', 'vector(2)'));
  await eventually(() => page.getByLabel('Increase range').count(), 2);
  await page.getByLabel('Increase range').evaluateAll((buttons) => buttons.forEach((b) => b.click()));
  await eventually(() => params(page, 'range_input'), ['2h', '2h']);
  await close(page);
});

test('a failed download of code is reported, and can be retried', async () => {
  const page = await openIsolated('about:blank');
  for (const [file, where, subject, loaded] of [
    ['plot-*.js', graph('vector(1)'), 'the chart', '.u-over'],
    ['plot-*.css', graph('vector(1)'), 'the chart', '.u-over'],
    ['codemirror-*.js', 'query', 'autocomplete', '.cm-content'],
    ['explore-*.js', 'explore', 'the page', '.metrics'],
    ['explain-*.js', query({ expr: 'abs(up)', tab: 'explain' }), 'the explanation', 'text=abs(instant vector)'],
    ['functions-*.js', query({ expr: 'abs(up)', tab: 'explain' }), 'the description', 'text=abs(instant vector)'],
  ]) {
    await page.route(`**/assets/${file}`, (route) => route.abort());
    await page.goto(`${follower.url}/${where}`);
    const retry = page.getByRole('alert').filter({ hasText: `Error loading ${subject}` }).getByRole('button', { name: 'retry' });
    await retry.waitFor();
    await page.unrouteAll();
    await retry.click();
    await page.locator(loaded).waitFor();
  }
  await close(page);
});

test('a graph offers only the controls that change it, and a heatmap has a scale', async () => {
  const page = await open('query');
  const offered = () => page.locator('.controls').first().locator('.choice button, .check').allTextContents();
  const [yAxis, exemplars] = ['Start Y axis at 0', 'Show exemplars'];
  for (const [expr, mode, expected] of [
    ['size', 'lines', []],
    ['size_bucket', 'lines', ['Unstacked', 'Stacked', 'Heatmap', yAxis, exemplars]],
    ['size or vector(1)', 'heatmap', ['Unstacked', 'Stacked', yAxis, exemplars]],
    ['size_count', 'stacked', ['Unstacked', 'Stacked', exemplars]],
    ['size_bucket', 'heatmap', ['Unstacked', 'Stacked', 'Heatmap']],
  ]) {
    await navigate(page, graph(expr, { display_mode: mode, range_input: '2s' }));
    await page.locator('.u-over').first().waitFor();
    assert.deepEqual(await offered(), expected, `${expr} as ${mode}`);
  }
  await page.getByRole('img', { name: 'Color scale from 0 to 123.5k' }).waitFor();
  await accessible(page, 'heatmap');
  await close(page);
});

test('the axis shows the range, whatever the step', async () => {
  const page = await open(graph('time()', { end_input: '2024-01-01 00:49:00', range_input: '5m', step_input: '1h' }));
  await page.getByText('The step is longer than the range.').waitFor();
  assert.deepEqual((await exported(page)).slice(1), [`T,${start + 49 * 60}`]);

  // The points are at 00:30 and 00:49, on an axis that begins at 00:09.
  await navigate(page, graph('vector(1)', { end_input: '2024-01-01 00:49:00', range_input: '40m', step_input: '30m', display_mode: 'stacked' }));
  await eventually(() => painted(page, [[0.48, 0.6], [0.57, 0.6]]), [false, true]);
  await close(page);
});

test('an invalid value is refused with a message, also in a link', async () => {
  const page = await open(graph('vector(1)', { range_input: '2h', step_input: '1m' }));
  for (const name of ['Range', 'Step']) {
    const field = page.getByRole('textbox', { name });
    const [valid, url] = [await field.inputValue(), page.url()];
    await retype(page, field, '1.5h');
    await page.getByRole('alert').getByText('"1.5h" is not a positive duration').waitFor();
    assert.equal(page.url(), url);
    await retype(page, field, valid);
    await eventually(() => page.getByRole('alert').count(), 0);
  }
  for (const where of [graph('up', { range_input: '1.5h' }), 'explore?metric=up&range_input=1.5h', 'cardinality?range=1.5h']) {
    await navigate(page, where);
    await page.getByRole('alert').getByText('"1.5h" is not a positive duration').waitFor();
  }
  for (const where of ['alerts?state', 'rules?show', 'targets?health', 'service-discovery?show', 'queries?by']) {
    await navigate(page, `${where}=broken`);
    await page.getByRole('alert').getByText('"broken" is not one of').waitFor();
  }
  await close(page);
});

test('an export has what the page shows: a scalar, the visible lines or the chosen histogram', async () => {
  const page = await open(query({ expr: '1 - 3', tab: 'table' }));
  assert.deepEqual(await exported(page), ['timestamp,value', 'T,-2']);
  const distinctRows = async () => [...new Set((await exported(page)).slice(1))];

  await navigate(page, graph(series({ a: 1, b: 2, c: 3 }), { range_input: '2s' }));
  await page.locator('button.entry', { hasText: 'n="b"' }).click({ modifiers: ['Control'] });
  assert.deepEqual(await distinctRows(), ['a,T,1', 'c,T,3']);

  const histogram = (name) => `label_replace(sum by (le) (size_bucket{le="+Inf"}), "n", "${name}", "", "")`;
  await navigate(page, graph(`${histogram('a')} or ${histogram('b')}`, { range_input: '2s', display_mode: 'heatmap' }));
  await page.getByRole('combobox', { name: 'Histogram' }).selectOption('{n="b"}');
  assert.deepEqual(await distinctRows(), ["'+Inf,b,T,123464"]);
  await close(page);
});

test('the Metrics page lists the exact name first, and keeps the graph and its range across links', async () => {
  const page = await open('explore?search=up');
  assert.equal(await page.locator('.metrics .name').first().textContent(), 'up');

  await navigate(page, 'explore?metric=app_requests_total');
  const range = page.getByRole('textbox', { name: 'Range' });
  await retype(page, range, '6h');
  await page.getByText('code', { exact: true }).click();
  await page.getByRole('link', { name: '500', exact: true }).click();
  await page.getByRole('tab', { name: 'Graph', selected: true }).waitFor();
  assert.deepEqual([param(page, 'expr'), param(page, 'range_input')], ['rate(app_requests_total{code="500"}[5m])', '6h']);
  await page.goBack();
  await page.locator('.metric').waitFor();
  assert.equal(await range.inputValue(), '6h');

  await navigate(page, 'explore?metric=nope');
  await page.getByText('No such metric').waitFor();
  await close(page);
});
