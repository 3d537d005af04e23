// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Parses the times and durations that users type, in every form and in URLs.
import * as f from './format';

/** Milliseconds, or an error that reads as the end of a sentence about the text. */
export type ParsedTime = { ms: number; error?: undefined } | { ms?: undefined; error: string };

// A shorter number is more likely an age without its unit, or a date without dashes, than a time
// before 1973. A longer one is in milliseconds.
const unixSeconds = /^\d{9,11}(\.\d+)?$/;
const dateAndTime = /^(\d{4}-\d\d-\d\d)(?:(?:T| +)(\d\d?):(\d\d)(?::(\d\d)(?:\.(\d+))?)? *(Z|[+-](?:[01]\d|2[0-3]):?[0-5]\d)?)?$/;

const minute = 60_000;
const day = 86_400_000;

/**
 * Parses a date with an optional time, RFC 3339 or Unix seconds. A time without an offset is in the
 * browser's time zone if local is set, and in UTC otherwise.
 */
export function parseTime(text: string, local: boolean): ParsedTime {
  const s = text.trim().toUpperCase();
  if (unixSeconds.test(s)) return { ms: Math.round(Number(s) * 1000) };
  const match = dateAndTime.exec(s);
  if (!match) return { error: 'is not a time such as 2026-01-31 14:05' };

  const [, date, hours = '00', minutes = '00', seconds = '00', fraction = '', offset] = match;
  const iso = `${date}T${hours.padStart(2, '0')}:${minutes}:${seconds}.${fraction.padEnd(3, '0').slice(0, 3)}Z`;
  const wallClock = Date.parse(iso);
  // Date.parse moves February 31 into March, so the result must format to the same text.
  if (isNaN(wallClock) || new Date(wallClock).toISOString() !== iso) return { error: 'does not exist' };
  if (offset) return { ms: wallClock - parseOffset(offset) };
  if (!local) return { ms: wallClock };

  const instants = localInstants(wallClock);
  if (!instants.length) return { error: 'does not exist in your time zone, because the clocks skip it' };
  if (instants.length > 1) return { error: `occurs twice in your time zone. Type it with ${instants.map(formatOffset).join(' or ')} at the end` };
  return { ms: instants[0] };
}

/** Parses a range or a step, such as "1h30m", into whole milliseconds. */
export function parseInterval(text: string): ParsedTime {
  const ms = Math.round(f.parseDuration(text) ?? 0);
  return ms ? { ms } : { error: 'is not a positive duration such as 90s, 1h30m or 2w' };
}

/** Formats a time for a text field. A local time that occurs twice gets its offset. */
export function editableTime(ms: number, local: boolean): string {
  const ambiguous = local && localInstants(ms + offsetAt(ms)).length > 1;
  return f.time(ms, local) + (ambiguous ? formatOffset(ms) : '');
}

/** Reports whether text is a time relative to now, such as "30d", "now-30d" or "now". */
export const isAge = (text: string) => /^(now|(now-|-)?(\d+(ms|[smhdwy]))+)$/.test(text.trim());

/** Returns how many milliseconds the browser's time zone is ahead of UTC at a time. */
const offsetAt = (ms: number) => -new Date(ms).getTimezoneOffset() * minute;

/**
 * Returns the times at which local clocks show wallClock, oldest first. There are none or two when
 * daylight saving time begins or ends.
 */
function localInstants(wallClock: number): number[] {
  const offsets = new Set([offsetAt(wallClock - day), offsetAt(wallClock + day)]);
  return [...offsets].map((offset) => wallClock - offset).filter((ms) => ms + offsetAt(ms) === wallClock);
}

function parseOffset(text: string): number {
  if (text === 'Z') return 0;
  const minutes = Number(text.slice(1, 3)) * 60 + Number(text.slice(-2));
  return (text[0] === '-' ? -minutes : minutes) * minute;
}

/** Formats the offset of the browser's time zone at a time, such as "+02:00". */
function formatOffset(ms: number): string {
  const offset = offsetAt(ms);
  return (offset < 0 ? '-' : '+') + f.time(Math.abs(offset), false).slice(11, 16);
}
