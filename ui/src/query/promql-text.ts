// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Strings and comments in the text of an expression.
import { quote } from '../format';

/**
 * Escapes a value for the inside of a string that has the given delimiter. Returns undefined if a
 * string in backticks, which has no escapes, cannot hold the value.
 */
export function escapeString(value: string, delimiter: string): string | undefined {
  const escaped = quote(value).slice(1, -1);
  if (delimiter === '"') return escaped;
  if (delimiter === "'") return escaped.replaceAll('\\"', '"').replaceAll("'", "\\'");
  return /[`\p{C}]/u.test(value) ? undefined : value;
}

/** Returns a regular expression that matches exactly the value. RegExp.escape writes \x61 for "a". */
export const escapeRegexp = (value: string) => value.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&');

const tokenPattern = /#.*|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|`[^`]*`|\S/g;

export interface Comments {
  before: string; // The text before the expression, if it has a comment.
  after: string; // The same for the text after the expression.
  inside?: string; // The first comment between two parts of the expression.
}

/** Finds the comments of an expression, which the server's formatter drops. */
export function commentsOf(text: string): Comments {
  const tokens = [...text.matchAll(tokenPattern)];
  const isComment = (token: RegExpExecArray) => token[0].startsWith('#');
  const first = tokens.findIndex((token) => !isComment(token));
  const last = tokens.findLastIndex((token) => !isComment(token));
  if (first < 0) return { before: text, after: '' };
  return {
    before: text.slice(0, tokens[first].index).trimStart(),
    after: text.slice(tokens[last].index + tokens[last][0].length).trimEnd(),
    inside: tokens.slice(first, last).find(isComment)?.[0],
  };
}
