// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Writes CSV files (RFC 4180) that both spreadsheets and programs can read.
import { exactValue } from '../value';

/** A string is text, even if it looks like a number. */
export type Cell = string | number;

const month = '(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)(uary|ruary|ch|il|e|y|ust|t|tember|ober|ember)?';

/** Texts that a spreadsheet evaluates or converts, in some locale. */
const converted = [
  /^\s*[=+\-@]|^[\t\r\n]/, // Formulas (CSV injection).
  /^(?=\D*\d)[\d\s.,:/()%$€£¥+-]+(e[+-]?\d+|[ap]m?)?$/i, // Numbers, amounts, dates and times.
  new RegExp(String.raw`^(?=\D*\d)[\d\s./-]*${month}[\d\s.,/-]*$`, 'i'),
  /^\s*(true|false)\s*$/i,
  /^\s*#(\S+[!?]|n[/.]?[abdv]|getting_data)\s*$/i, // Errors, such as #REF! and #N/A.
];

/** Texts that match converted, but that a spreadsheet shows as they are: 200 and 10.0.0.1:9100. */
const unchanged = /^(0|[1-9]\d{0,10}|(\d+\.){3}\d+:\d+)$/;

/**
 * Prefixes an apostrophe to a text that a spreadsheet would change. A text that starts with an
 * apostrophe gets one too, so that a program can always remove the first.
 */
function protect(text: string): string {
  const atRisk = converted.some((pattern) => pattern.test(text)) && !unchanged.test(text);
  return atRisk || text.startsWith("'") ? `'${text}` : text;
}

function formatCell(cell: Cell): string {
  if (typeof cell === 'number') return exactValue(cell);
  if (!cell) return '';
  const text = protect(cell);
  // Spreadsheets also split at semicolons and tabs.
  return /[",;\t\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

/** Renames a label's column if a later column has its name: "value" becomes "label_value". */
function uniqueNames(header: Cell[]): string[] {
  const names = header.map(String);
  for (const [i, name] of names.entries()) {
    if (names.lastIndexOf(name) === i) continue;
    let unique = name;
    while (names.includes(unique)) unique = `label_${unique}`;
    names[i] = unique;
  }
  return names;
}

/** Formats a table. The first row is the header, in which columns of labels come first. */
export function formatCSV(rows: Iterable<Cell[]>): string {
  return Array.from(rows, (row, i) => `${(i ? row : uniqueNames(row)).map(formatCell).join(',')}\r\n`).join('');
}

/** Saves a table as a file. */
export function downloadCSV(file: string, rows: Iterable<Cell[]>) {
  const a = document.createElement('a');
  // The byte order mark makes Excel read the file as UTF-8.
  a.href = URL.createObjectURL(new Blob(['\uFEFF', formatCSV(rows)], { type: 'text/csv' }));
  a.download = file;
  a.click();
  setTimeout(() => URL.revokeObjectURL(a.href), 10_000);
}
