// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useEffect, useState } from 'preact/hooks';
import { serverNow } from '../clock';
import * as f from '../format';
import { editableTime, parseTime } from '../parse-time';
import { localTime } from '../settings';
import { DateTimePicker, TimeError } from './picker';

/** A timestamp input with a picker, and buttons to step back and forward. A null value means now. */
export function TimeInput({ value, step, label, onChange }: { value: number | null; step: number; label: string; onChange: (v: number | null) => void }) {
  const local = localTime.use();
  const shown = value === null ? '' : editableTime(value, local);
  const [text, setText] = useState(shown);
  const [problem, setProblem] = useState('');
  useEffect(() => (setText(shown), setProblem('')), [shown]);
  const commit = () => {
    setProblem('');
    if (text === shown) return;
    const typed = text.trim();
    if (!typed || typed === 'now') return onChange(null);
    const parsed = parseTime(typed, local);
    if (parsed.ms === undefined) setProblem(`"${typed}" ${parsed.error}.`);
    else onChange(parsed.ms);
  };
  const move = (by: number) => onChange(Math.min((value ?? serverNow()) + by, serverNow() + 864e5));
  return (
    <>
      <div class="time-input">
        <span class="stepper">
          <button type="button" aria-label={`${label}: earlier`} title={`${f.duration(step)} earlier`} onClick={() => move(-step)}>
            ‹
          </button>
          <input
            size={19}
            aria-label={label}
            aria-invalid={!!problem}
            placeholder="now"
            title={`${local ? 'Local time' : 'UTC'}, such as 2026-01-31 14:05`}
            value={text}
            onInput={(e) => setText(e.currentTarget.value)}
            onBlur={commit}
            onKeyDown={(e) => {
              if (e.key !== 'Enter') return;
              e.preventDefault();
              commit();
            }}
          />
          <button type="button" aria-label={`${label}: later`} title={`${f.duration(step)} later`} disabled={value === null} onClick={() => move(step)}>
            ›
          </button>
          {value !== null && (
            <button type="button" class="now" onClick={() => onChange(null)}>
              now
            </button>
          )}
        </span>
        <DateTimePicker value={value} local={local} onChange={onChange} />
      </div>
      {problem && <TimeError>{problem}</TimeError>}
    </>
  );
}

const ranges = [1, 5, 15, 30, 60, 120, 360, 720, 1440, 2880, 10080, 20160, 43200, 86400, 259200, 525600].map((m) => m * 60_000);

/** A duration input with buttons to step through common ranges. */
export function RangeInput({ value, onChange }: { value: number; onChange: (v: number) => void }) {
  const [text, setText] = useState(f.duration(value));
  const [bad, setBad] = useState(false);
  useEffect(() => (setText(f.duration(value)), setBad(false)), [value]);
  const commit = () => {
    const ms = f.parseDuration(text);
    setBad(!ms);
    if (ms && ms !== value) onChange(ms);
  };
  return (
    <span class="stepper">
      <button type="button" aria-label="Decrease range" disabled={value <= ranges[0]} onClick={() => onChange(shorter(value))}>
        −
      </button>
      <input
        size={6}
        aria-label="Range"
        aria-invalid={bad}
        title="Range, such as 45m, 1h30m or 2w"
        value={text}
        onInput={(e) => setText(e.currentTarget.value)}
        onBlur={commit}
        onKeyDown={(e) => {
          if (e.key !== 'Enter') return;
          e.preventDefault();
          commit();
        }}
      />
      <button type="button" aria-label="Increase range" onClick={() => onChange(longer(value))}>
        +
      </button>
    </span>
  );
}

export const shorter = (ms: number) => ranges.findLast((r) => r < ms) ?? ms;
export const longer = (ms: number) => ranges.find((r) => r > ms) ?? ms;
