// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

const units: [string, number][] = [['y', 31536e6], ['w', 6048e5], ['d', 864e5], ['h', 36e5], ['m', 6e4], ['s', 1e3], ['ms', 1]];

/** Formats milliseconds as a Prometheus duration: 90000 becomes "1m30s". */
export function duration(ms: number): string {
  if (ms === 0) return '0s';
  let out = ms < 0 ? '-' : '';
  let rest = Math.abs(Math.round(ms));
  for (const [name, size] of units) {
    // Like Prometheus, use years and weeks only if they divide evenly, because 36d is easier to
    // read than 5w1d.
    if ((name === 'y' || name === 'w') && rest % size !== 0) continue;
    const n = Math.floor(rest / size);
    if (n > 0) out += n + name;
    rest -= n * size;
  }
  return out;
}

/**
 * Parses a duration such as "1h30m" into milliseconds. A bare number is in seconds. Returns
 * undefined if the text is invalid or the duration is zero.
 */
export function parseDuration(text: string): number | undefined {
  const s = text.trim();
  if (/^\d+(\.\d+)?$/.test(s)) return Number(s) * 1000 || undefined;
  const m = /^(?:(\d+)y)?(?:(\d+)w)?(?:(\d+)d)?(?:(\d+)h)?(?:(\d+)m)?(?:(\d+)s)?(?:(\d+)ms)?$/.exec(s);
  if (!m || !s) return undefined;
  return units.reduce((sum, [, size], i) => sum + Number(m[i + 1] ?? 0) * size, 0) || undefined;
}

const two = (n: number) => String(n).padStart(2, '0');

/** Formats a timestamp as "2026-01-31 14:05:09", in UTC or in the browser's time zone. */
export function time(ms: number, local: boolean, fraction = false): string {
  const d = new Date(ms);
  if (isNaN(+d)) return '–';
  const f = local
    ? [d.getFullYear(), d.getMonth() + 1, d.getDate(), d.getHours(), d.getMinutes(), d.getSeconds()]
    : [d.getUTCFullYear(), d.getUTCMonth() + 1, d.getUTCDate(), d.getUTCHours(), d.getUTCMinutes(), d.getUTCSeconds()];
  const ms3 = fraction && ms % 1000 ? `.${String(d.getMilliseconds()).padStart(3, '0')}` : '';
  return `${f[0]}-${two(f[1])}-${two(f[2])} ${two(f[3])}:${two(f[4])}:${two(f[5])}${ms3}`;
}

/** Formats an elapsed time with at most two units, such as "3m 12s". */
export function age(ms: number): string {
  if (!isFinite(ms)) return 'never';
  const s = Math.max(0, Math.round(ms / 1000));
  if (s < 60) return `${s}s`;
  if (s < 3600) return `${Math.floor(s / 60)}m ${two(s % 60)}s`;
  if (s < 86400) return `${Math.floor(s / 3600)}h ${two(Math.floor(s / 60) % 60)}m`;
  return `${Math.floor(s / 86400)}d ${Math.floor(s / 3600) % 24}h`;
}

/**
 * Parses an API timestamp into Unix milliseconds. Returns NaN for Go's zero time, which means
 * "never".
 */
export function parseTimestamp(t?: string): number {
  const ms = t ? Date.parse(t) : NaN;
  return ms > 0 ? ms : NaN;
}

/** Formats a duration in seconds with a suitable unit, such as "12ms" or "1.50s". */
export function took(seconds: number): string {
  const ms = seconds * 1000;
  if (ms === 0) return '0ms';
  if (ms < 1) return `${(ms * 1000).toFixed(0)}µs`;
  if (ms < 1000) return `${ms < 10 ? ms.toFixed(1) : ms.toFixed(0)}ms`;
  return `${seconds.toFixed(seconds < 10 ? 2 : 1)}s`;
}

export function bytes(n: number): string {
  const names = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  const i = n < 1 ? 0 : Math.min(Math.floor(Math.log2(n) / 10), names.length - 1);
  const v = n / 2 ** (10 * i);
  return `${i === 0 || v >= 100 ? v.toFixed(0) : v.toFixed(1)} ${names[i]}`;
}

const grouped = new Intl.NumberFormat('en-US');
export const count = (n: number) => grouped.format(n).replaceAll(',', '\u202f');
export const plural = (n: number, one: string, many = `${one}s`) => `${count(n)} ${n === 1 ? one : many}`;

// JSON leaves these characters as they are, although they are invisible or reorder the text.
const unreadable = /[\u007f-\u00a0\u00ad\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff\ufffd]/g;

/** Formats a text as a PromQL string. */
export const quote = (s: string) => JSON.stringify(s).replace(unreadable, (c) => `\\u${c.charCodeAt(0).toString(16).padStart(4, '0')}`);

const plainName = /^[a-zA-Z_:][a-zA-Z0-9_:]*$/;
const reservedName = /^(inf|nan|atan2|bool|on|ignoring|group_left|group_right)$/i;
const plainLabel = /^[a-zA-Z_][a-zA-Z0-9_]*$/;

/** Reports whether PromQL accepts a metric name without quotes. */
export const isPlainName = (n: string) => plainName.test(n) && !reservedName.test(n);
export const metricName = (n: string) => (isPlainName(n) ? n : quote(n));
export const labelName = (n: string) => (plainLabel.test(n) ? n : quote(n));

/** Formats a label as a PromQL matcher. */
export const label = (name: string, value: string) => `${labelName(name)}=${quote(value)}`;

/** Formats a label set as a PromQL selector. */
export function selector(metric: Record<string, string>): string {
  const { __name__: name = '', ...labels } = metric;
  const parts = Object.entries(labels).map(([k, v]) => label(k, v));
  if (name && !isPlainName(name)) return `{${[quote(name), ...parts].join(', ')}}`;
  return name && !parts.length ? name : `${name}{${parts.join(', ')}}`;
}

/** Adds matchers to a selector, which may be empty. */
export function narrow(text: string, matchers: string[]): string {
  if (!matchers.length) return text;
  const open = text.endsWith('}') ? text.slice(0, -1).trimEnd() : `${text}{`;
  return `${open}${/[{,]$/.test(open) ? '' : ','}${matchers.join(',')}}`;
}

/** A selector that matches this label with "" has the same result, but does not count as a use. */
export const previewLabel = '__ignore_usage__';
export const asPreview = (text: string) => narrow(text, [label(previewLabel, '')]);

/**
 * Returns the metric family name, under which the type and help text are stored. For example,
 * x_bucket, x_sum and x_count belong to the family x.
 */
export const metricFamily = (metric: string) => metric.replace(/_(bucket|sum|count|total|created|info)$/, '');
