// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import type { Labels } from '../types';

/**
 * Prefixes an apostrophe to values that a spreadsheet would evaluate as a formula (CSV injection).
 */
const escapeFormula = (v: string) => (/^[=+\-@\t\r]/.test(v) && Number.isNaN(Number(v)) ? `'${v}` : v);
const cell = (v: string) => (/[",\r\n]/.test(v) ? `"${escapeFormula(v).replaceAll('"', '""')}"` : escapeFormula(v));

/**
 * Formats samples as CSV (RFC 4180), with one column per label, then the timestamp and the value.
 */
export function csv(rows: { metric: Labels; time: number; value: string }[]): string {
  const names = [...new Set(rows.flatMap((r) => Object.keys(r.metric)))].sort();
  const lines = rows.map((r) => [...names.map((n) => r.metric[n] ?? ''), new Date(r.time * 1000).toISOString(), r.value]);
  return csvTable([[...names, 'timestamp', 'value'], ...lines]);
}

/** Formats rows as CSV (RFC 4180). */
export function csvTable(rows: (string | number)[][]): string {
  return rows.map((row) => row.map((v) => cell(String(v))).join(',')).join('\r\n') + '\r\n';
}

/** Saves text as a CSV file. It adds a byte order mark so that Excel reads the file as UTF-8. */
export function download(name: string, text: string) {
  const a = document.createElement('a');
  a.href = URL.createObjectURL(new Blob(['\uFEFF', text], { type: 'text/csv' }));
  a.download = name;
  a.click();
  setTimeout(() => URL.revokeObjectURL(a.href), 10_000);
}
