// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Tests the Query page's steps, links, escaping and exports, without a browser or a cluster.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { source } from './source.js';

const { formatCSV } = await source('query/csv');
const { decode, emptyPanel, encode } = await source('query/panels');
const { commentsOf, escapeRegexp, escapeString } = await source('query/promql-text');
const { resultRows } = await source('query/samples');
const { firstFailingTime, gridOf, lastTime, stepsOf } = await source('query/steps');

test("a graph's points lie inside its range, at multiples of the step and at the end", () => {
  // All times are in seconds.
  for (const [expr, end, range, step, expected] of [
    ['up', 120, 60, 30, [60, 90, 120]],
    ['up', 130, 60, 30, [90, 120, 130]],
    ['up', 130, 20, 60, [120, 130]],
    ['up', 170, 20, 60, [170]],
    ['up @ end()', 130, 70, 30, [70, 100, 130]],
  ]) {
    const graph = { end: end * 1000, range: range * 1000, step: step * 1000 };
    assert.deepEqual(stepsOf(gridOf(expr, graph), graph), { from: end - range, times: expected, step });
  }
});

test('the first failing step is found with no more work than the whole graph', async () => {
  const grid = { start: 1000, step: 10, count: 25 };
  for (let bad = grid.start; bad <= lastTime(grid); bad += grid.step) {
    let evaluated = 0;
    const fails = async (part) => {
      evaluated += part.count;
      return [bad, bad + 70].some((time) => part.start <= time && time <= lastTime(part));
    };
    assert.equal(await firstFailingTime(grid, fails), bad);
    assert.ok(evaluated <= grid.count);
  }
  assert.equal(await firstFailingTime(grid, async (part) => part.count > 3), undefined);
});

test('each invalid value in a link is named, and replaced by its default', () => {
  for (const [name, value] of [
    ['range_input', '1.5h'], ['range_input', '0'], ['range_input', '0.0001'], ['step_input', '-1m'], ['end_input', 'yesterday'],
    ['y_axis_min', '5x'], ['tab', 'chart'], ['display_mode', 'bars'], ['res_density', 'max'],
  ]) {
    const [first, { linkProblems, ...second }] = decode(new URLSearchParams({ 'g0.expr': '', 'g1.expr': '', [`g1.${name}`]: value }));
    assert.deepEqual(first.linkProblems, []);
    assert.deepEqual(second, emptyPanel);
    assert.equal(linkProblems.length, 1);
    assert.ok(linkProblems[0].startsWith(`g1.${name}: "${value}" is not`), linkProblems[0]);
  }
});

test('panels survive their own link', () => {
  const changed = { expr: 'up', tab: 'graph', tree: true, range: 90_000, end: Date.UTC(2024, 0, 1), step: 60, display: 'heatmap', yMin: 0, exemplars: true };
  const panels = [{ density: 'high' }, changed].map((change) => ({ ...emptyPanel, ...change, linkProblems: [] }));
  assert.deepEqual(decode(encode(panels)), panels);
});

test('a value is escaped for its kind of string', () => {
  const value = String.raw`"it's" \"`;
  assert.equal(escapeString(value, '"'), String.raw`\"it's\" \\\"`);
  assert.equal(escapeString(value, "'"), String.raw`"it\'s" \\"`);
  assert.equal(escapeString(value, '`'), value);
  assert.equal(escapeString('a\nb', "'"), String.raw`a\nb`);
  for (const impossible of ['a`b', 'a\rb']) assert.equal(escapeString(impossible, '`'), undefined);
  assert.equal(escapeRegexp('/a.b(c)+'), String.raw`/a\.b\(c\)\+`);
});

test('comments are told from a # in a string', () => {
  for (const [text, before, after, inside] of [
    [' up \n', '', ''],
    ['up{a="\\"#", b=\'#\', c=`\n#`}', '', ''],
    ["# it's\n# up\nup # b\n# c\n", "# it's\n# up\n", ' # b\n# c'],
    ['sum( # a "\nup) # b', '', ' # b', '# a "'],
  ]) {
    assert.deepEqual(commentsOf(text), { before, after, inside }, text);
  }
});

test('an export protects texts that a spreadsheet would take for its own errors', () => {
  const cell = (text) => formatCSV([['label'], [text]]).split('\r\n')[1];
  for (const text of ['#REF!', '#DIV/0!', '#NAME?', '#N/A', '#value!', '#BEZUG!', '#NV']) assert.equal(cell(text), `'${text}`);
  for (const text of ['#alerts', '#', 'a#REF!']) assert.equal(cell(text), text);
});

test('a scalar is exported as a number, and a string as text', () => {
  const exported = (resultType) => formatCSV(resultRows({ resultType, result: [0, '-1'] }));
  assert.equal(exported('scalar'), 'timestamp,value\r\n1970-01-01T00:00:00.000Z,-1\r\n');
  assert.equal(exported('string'), "timestamp,value\r\n1970-01-01T00:00:00.000Z,'-1\r\n");
});
