// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Tests the syntax of filters, without a browser.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { source } from './source.js';

const { matcher, parseFilter, withLabel } = await source('matcher');

const entries = {
  a: ['up{job="api"} == 0', { severity: 'critical', team: 'db', 'k8s.pod': 'web-1' }],
  b: ['http://probe/?module=icmp', { severity: 'warning', team: 'db', command: 'say "a, {b}"\n' }],
  c: ['--web.listen=:80', { severity: 'critical-ish' }],
};

function found(search, options) {
  const matches = matcher(search, options);
  return Object.keys(entries).filter((id) => matches(...entries[id])).join('');
}

test('a filter understands the matchers of Alertmanager, and words', () => {
  for (const [search, expected] of [
    ['{severity="critical"}', 'a'],
    ['severity="critical", team="db"', 'a'],
    ['{ severity = "warning",team=db, }', 'b'],
    ["severity='critical' team=`db`", 'a'],
    ['severity=CRITICAL', 'a'],
    ['severity="CRITICAL"', ''],
    ['severity!="critical"', 'bc'],
    ['team!="db"', 'c'],
    ['team=""', 'c'],
    ['team!=""', 'ab'],
    ['severity=~"critical|warning"', 'ab'],
    ['severity=~crit.*', 'ac'],
    ['severity!~"(?i)CRIT.*"', 'b'],
    ['command=~"say.*"', 'b'],
    [String.raw`"k8s.pod"=~"web\-\d{1,2}"`, 'a'],
    [String.raw`k8s.pod=~"web-\\d"`, 'a'],
    [String.raw`command="say \"a, {b}\"\n"`, 'b'],
    ['-severity=~"crit.*"', 'b'],
    ['probe{team="db"}', 'b'],
    ['up{job="api"} == 0', 'a'],
    ['http://probe/?module=icmp', 'b'],
    ['--web.listen=:80', 'c'],
    ['critical -ish', 'a'],
    ['"a, {b', 'b'],
    ['{}', 'abc'],
  ]) {
    assert.equal(parseFilter(search).error, undefined, search);
    assert.equal(found(search), expected, search);
  }
});

test('a strict matcher is not searched for in the text', () => {
  assert.equal(found('job="api"'), 'a');
  assert.equal(found('job="api"', { strict: true }), '');
});

test('an invalid matcher gets a message, and hides nothing', () => {
  for (const [search, message] of [
    ['severity=~"("', /regular expression/],
    ['severity=~"a)(b"', /regular expression/],
    ['severity=~"[[:alpha:]]+"', /not supported/],
    ['{severity="critical}', /closing quote/],
    ['{severity!=}', /value is missing/],
    ['severity=="critical"', /operator/],
    ['severity~="critical"', /operator/],
  ]) {
    assert.match(parseFilter(search).error, message, search);
    assert.equal(found(`team="db" ${search}`), 'ab', search);
  }
  assert.match(parseFilter('-{team="db"}').error, /dash/);
});

test('a label narrows a filter, once', () => {
  for (const [search, expected] of [
    ['', 'team="db"'],
    ['{severity!="none"}', 'severity!="none", team="db"'],
    ['disk team="db"', 'disk, team="db"'],
    ['-"is fu', '-"is fu", team="db"'],
  ]) {
    assert.equal(withLabel(search, 'team', 'db'), expected);
  }
});
