// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The syntax of a filter: Alertmanager's matchers, mixed with words to search for. PromQL's parser
// does not fit, because it accepts neither words nor values without quotes.
import * as f from './format';
import type { Labels } from './types';

/** An entry of a list, as a filter sees it. Both texts are in lower case. */
interface Entry {
  text: string;
  labelText: string;
  labels: [name: string, value: string][];
}

interface Term {
  source: string;
  matches(entry: Entry, strict: boolean): boolean;
}

const doubleQuoted = String.raw`"(?:\\.|[^"\\])*"`;
const quoted = String.raw`${doubleQuoted}|'(?:\\.|[^'\\])*'|\x60[^\x60]*\x60`;
// Spaces, commas and braces only separate the terms.
const bare = String.raw`[^\s,{}]+`;
const openQuote = String.raw`["'\x60].*`;
const labelName = String.raw`${doubleQuoted}|[\p{L}_][\p{L}\p{N}_.:\-]*`;
// Other operators count only before a quote, so that "up == 0" still finds an expression.
const operator = String.raw`(?:=~|!~|!=|=(?![=~]))|[=!~]+(?=\s*")`;
const termPattern = new RegExp(
  // Two dashes start the name of a flag.
  String.raw`(?<not>-(?=[^\-\s]))?(?:` +
    String.raw`(?<name>${labelName})\s*(?<op>${operator})\s*(?:(?<value>${quoted})|(?<unclosed>${openQuote})|(?<word>${bare}))?` +
    // A phrase may still be open, because the list is filtered while the user types.
    String.raw`|(?<phrase>${doubleQuoted})|"(?<openPhrase>.*)|(?<plain>${bare}))`,
  'gu',
);

const escapes: Record<string, string> = { b: '\b', f: '\f', n: '\n', r: '\r', t: '\t', '\\': '\\', '"': '"', "'": "'" };

/** Reverses f.quote. Like Alertmanager, it keeps an unknown escape, such as \d in a regular expression. */
function unescaped(text: string): string {
  return text.replace(/\\(?:u([\da-f]{4})|(.))/gi, (all, code, letter) => (code ? String.fromCharCode(parseInt(code, 16)) : (escapes[letter] ?? all)));
}

function unquote(text: string): string {
  if (text.startsWith('`')) return text.slice(1, -1);
  return /^["']/.test(text) ? unescaped(text.slice(1, -1)) : text;
}

/** Compiles an anchored RE2 expression. The flag "u" rejects the RE2 syntax that would be misread. */
function compile(re2: string): RegExp {
  const pattern = re2
    .replace(/^\(\?i\)/, '')
    .replaceAll('(?P<', '(?<')
    .replace(/\\([ -/:-@[-`{-~])/g, (_, mark: string) => `\\x${mark.charCodeAt(0).toString(16)}`);
  try {
    const { source } = new RegExp(pattern, 'u'); // Inside the anchors, "a)(b" would be valid.
    return new RegExp(`^(?:${source})$`, re2.startsWith('(?i)') ? 'isu' : 'su');
  } catch {
    throw new SyntaxError('the regular expression is invalid or not supported');
  }
}

type Parts = Record<string, string | undefined>;

function labelTerm(source: string, { name, op, value, unclosed, word }: Parts): Term {
  if (!['=', '!=', '=~', '!~'].includes(op!)) throw new SyntaxError('the operator must be =, !=, =~ or !~');
  if (unclosed) throw new SyntaxError('the closing quote is missing');
  if (!value && !word) throw new SyntaxError('the value is missing');
  const wanted = word ?? unquote(value!);
  const pattern = op!.endsWith('~') ? compile(wanted) : undefined;
  const fold = (text: string) => (word && !pattern ? text.toLowerCase() : text);
  const accepts = (text: string) => (pattern ? pattern.test(text) : fold(text) === fold(wanted));
  const label = fold(unquote(name!));
  const negative = op!.startsWith('!');
  const needle = source.toLowerCase();
  return {
    source,
    matches(entry, strict) {
      const values = entry.labels.filter(([k]) => fold(k) === label).map(([, v]) => v);
      if (values.length) return values.some(accepts) !== negative;
      // Without such a label, the term may be part of an expression or a URL.
      return accepts('') !== negative || (!strict && entry.text.includes(needle));
    },
  };
}

function textTerm(source: string, text: string): Term {
  const needle = text.toLowerCase();
  return { source, matches: (entry) => entry.text.includes(needle) || entry.labelText.includes(needle) };
}

function parseTerm(source: string, parts: Parts): Term {
  if (parts.not) {
    const excluded = parseTerm(source.slice(1), { ...parts, not: undefined });
    return { source: `-${excluded.source}`, matches: (entry, strict) => !excluded.matches(entry, strict) };
  }
  if (parts.name) return labelTerm(source, parts);
  if (parts.plain) return textTerm(source, parts.plain);
  const phrase = parts.phrase ? unquote(parts.phrase) : unescaped(parts.openPhrase!);
  return textTerm(f.quote(phrase), phrase);
}

/** Returns the valid terms of a filter, and a message about the first invalid one. */
export function parseFilter(search: string): { terms: Term[]; error?: string } {
  if (/(^|\s)-\{/.test(search)) return { terms: [], error: 'Ignoring the filter: a dash excludes only one term, so use != or !~ inside the braces.' };
  const terms: Term[] = [];
  let error: string | undefined;
  for (const match of search.matchAll(termPattern)) {
    const source = match[0].trim();
    try {
      terms.push(parseTerm(source, match.groups!));
    } catch (e) {
      error ??= `Ignoring ${source}: ${(e as SyntaxError).message}.`;
    }
  }
  return { terms, error };
}

/**
 * Returns a predicate that reports whether an entry, given as its text and its labels, matches all
 * valid terms of the filter. With strict, a matcher never searches the text, as in Alertmanager.
 *
 *   word        The text or a label contains the word, in any case.
 *   "a phrase"  Is like a word, but can contain separators or start with a dash.
 *   job="node"  A matcher with =, !=, =~ or !~. A missing label has the empty value.
 *   job=node    Without quotes, = and != ignore the case.
 *   -term       The entry does not match the term.
 */
export function matcher(search: string, { strict = false } = {}): (text: string, ...labelSets: (Labels | undefined)[]) => boolean {
  const { terms } = parseFilter(search);
  if (!terms.length) return () => true;
  return (text, ...labelSets) => {
    const labels = labelSets.flatMap((set) => Object.entries(set ?? {}));
    // A value is found both as it is shown and without escapes.
    const labelText = labels.map(([k, v]) => `${f.label(k, v)} ${v}`).join(' ');
    const entry = { text: text.toLowerCase(), labelText: labelText.toLowerCase(), labels };
    return terms.every((term) => term.matches(entry, strict));
  };
}

/** Returns a filter that also requires the given label. */
export function withLabel(search: string, name: string, value: string): string {
  const sources = parseFilter(search).terms.map((term) => term.source);
  return [...new Set([...sources, f.label(name, value)])].join(', ');
}
