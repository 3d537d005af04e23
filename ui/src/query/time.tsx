// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { serverNow } from '../clock';
import * as f from '../format';
import { InputError, useCheckedInput } from '../input';
import { editableTime, parseInterval, parseTime } from '../parse-time';
import { localTime } from '../settings';
import { DateTimePicker } from './picker';

/** A timestamp input with a picker, and buttons to step back and forward. A null value means now. */
export function TimeInput({ value, step, label, onChange }: { value: number | null; step: number; label: string; onChange: (v: number | null) => void }) {
  const local = localTime.use();
  const { attributes, problem } = useCheckedInput(value === null ? '' : editableTime(value, local), (text) => {
    if (!text || text === 'now') return onChange(null);
    const { ms, error } = parseTime(text, local);
    return ms === undefined ? error : onChange(ms);
  });
  const move = (by: number) => onChange(Math.min((value ?? serverNow()) + by, serverNow() + 864e5));
  return (
    <>
      <div class="time-input">
        <span class="stepper">
          <button type="button" aria-label={`${label}: earlier`} title={`${f.duration(step)} earlier`} onClick={() => move(-step)}>
            ‹
          </button>
          <input size={19} aria-label={label} placeholder="now" title={`${local ? 'Local time' : 'UTC'}, such as 2026-01-31 14:05`} {...attributes} />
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
      <InputError>{problem}</InputError>
    </>
  );
}

const ranges = [1, 5, 15, 30, 60, 120, 360, 720, 1440, 2880, 10080, 20160, 43200, 86400, 259200, 525600].map((m) => m * 60_000);

interface DurationProps {
  value: number; // In milliseconds.
  onChange: (value: number) => void;
}

function useDurationInput({ value, onChange }: DurationProps) {
  return useCheckedInput(f.duration(value), (text) => {
    const { ms, error } = parseInterval(text);
    return ms === undefined ? error : onChange(ms);
  });
}

/** A duration input with buttons to step through common ranges. */
export function RangeInput({ value, onChange }: DurationProps) {
  const { attributes, problem } = useDurationInput({ value, onChange });
  return (
    <>
      <span class="stepper">
        <button type="button" aria-label="Decrease range" disabled={shorter(value) === value} onClick={() => onChange(shorter(value))}>
          −
        </button>
        <input size={6} aria-label="Range" title="Range, such as 45m, 1h30m or 2w" {...attributes} />
        <button type="button" aria-label="Increase range" disabled={longer(value) === value} onClick={() => onChange(longer(value))}>
          +
        </button>
      </span>
      <InputError>{problem}</InputError>
    </>
  );
}

export function StepInput(p: DurationProps) {
  const { attributes, problem } = useDurationInput(p);
  return (
    <>
      <input size={5} aria-label="Step" title="Query resolution step, such as 15s" {...attributes} />
      <InputError>{problem}</InputError>
    </>
  );
}

export const shorter = (ms: number) => ranges.findLast((r) => r < ms) ?? ms;
export const longer = (ms: number) => ranges.find((r) => r > ms) ?? ms;
