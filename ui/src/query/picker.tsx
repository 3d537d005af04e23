// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { serverNow } from '../clock';
import { Menu } from '../components';
import * as f from '../format';
import { InputError } from '../input';
import { editableTime, isAge, parseTime } from '../parse-time';

interface Props {
  value: number | null; // In Unix milliseconds. null means now.
  local: boolean; // Whether to show local time instead of UTC.
  onChange: (value: number) => void;
}

interface FieldProps {
  label: string;
  name: string;
  placeholder: string;
  local: boolean;
  required?: boolean;
  ages?: boolean; // Whether the server also accepts an age, such as "30d".
}

/**
 * A labelled time field of a form, which a picker can fill in. The form gets the time in Unix
 * seconds, or an age as it was typed, and cannot be submitted while the text is invalid.
 */
export function TimeField({ label, name, local, ages, ...attributes }: FieldProps) {
  const [text, setText] = useState('');
  const [refused, setRefused] = useState(false);
  const input = useRef<HTMLInputElement>(null);
  const typed = text.trim();
  const { ms, error } = parseTime(typed, local);
  const valid = !error || (!typed && !attributes.required) || (ages && isAge(typed));
  const problem = valid || !text ? '' : `The ${name} "${typed}" ${error}.`;
  useLayoutEffect(() => input.current?.setCustomValidity(problem), [problem]);
  const edit = (next: string) => {
    setText(next);
    setRefused(false);
  };
  const refuse = (e: Event) => {
    if (!problem) return;
    e.preventDefault(); // The browser's own message would vanish after a few seconds.
    setRefused(true);
    input.current?.focus();
  };
  const showProblem = refused && !!problem;
  return (
    <>
      <div class="time-input time-field">
        <label class="labelled">
          {label}
          <input {...attributes} ref={input} aria-invalid={showProblem} value={text} onInput={(e) => edit(e.currentTarget.value)} onInvalid={refuse} />
        </label>
        <input type="hidden" name={name} value={ms === undefined ? typed : ms / 1000} />
        <DateTimePicker value={ms ?? null} local={local} onChange={(picked) => edit(editableTime(picked, local))} />
      </div>
      {showProblem && <InputError>{problem}</InputError>}
    </>
  );
}

/** A button that opens a calendar and a field for the time of day. */
export function DateTimePicker(p: Props) {
  const icon = (
    <svg class="icon" viewBox="0 0 16 16" role="img" aria-label="Pick a date and time">
      <path d="M2 3.5h12v10.5h-12zM2 7h12M5 1.5v3M11 1.5v3" />
    </svg>
  );
  return (
    <Menu class="picker" title="Pick a date and time" label={icon}>
      {(close) => <Calendar value={p.value} local={p.local} onChange={(value) => (close(), p.onChange(value))} />}
    </Menu>
  );
}

const weekdays = ['Mo', 'Tu', 'We', 'Th', 'Fr', 'Sa', 'Su'];
const monthName = new Intl.DateTimeFormat('en-US', { month: 'long', year: 'numeric', timeZone: 'UTC' });

/** Returns a day of the month that is monthsLater after that of date. Days are dates in UTC. */
const dayOfMonth = (date: Date, monthsLater: number, day: number) => new Date(Date.UTC(date.getUTCFullYear(), date.getUTCMonth() + monthsLater, day));

function Calendar({ value, local, onChange }: Props) {
  const [initialDate, initialTime] = f.time(value ?? serverNow(), local).split(' ');
  const [date, setDate] = useState(initialDate);
  const [time, setTime] = useState(initialTime);
  const [month, setMonth] = useState(() => dayOfMonth(new Date(initialDate), 0, 1));
  const length = dayOfMonth(month, 1, 0).getUTCDate();
  const days = Array.from({ length }, (_, i) => f.time(+dayOfMonth(month, 0, i + 1), false).slice(0, 10));
  const firstColumn = month.getUTCDay() || 7;
  const { ms: picked, error } = parseTime(`${date}T${time}`, local);
  const apply = (e: Event) => {
    e.preventDefault(); // Enter would submit the form around a TimeField.
    if (picked !== undefined) onChange(picked);
  };
  return (
    <div class="calendar">
      <div class="month">
        <button type="button" class="quiet" aria-label="Previous month" onClick={() => setMonth(dayOfMonth(month, -1, 1))}>
          ‹
        </button>
        <strong aria-live="polite">{monthName.format(month)}</strong>
        <button type="button" class="quiet" aria-label="Next month" onClick={() => setMonth(dayOfMonth(month, 1, 1))}>
          ›
        </button>
      </div>
      <div class="days">
        {weekdays.map((name) => (
          <span key={name} class="dim">
            {name}
          </span>
        ))}
        {days.map((day, i) => (
          <button key={day} type="button" class="quiet" aria-label={`${i + 1} ${monthName.format(month)}`} aria-pressed={day === date} style={i ? undefined : { gridColumn: String(firstColumn) }} onClick={() => setDate(day)}>
            {i + 1}
          </button>
        ))}
      </div>
      <div class="month">
        <label class="check">
          <input type="time" step={1} aria-label="Time of day" value={time} onInput={(e) => setTime(e.currentTarget.value)} onKeyDown={(e) => e.key === 'Enter' && apply(e)} />
          {local ? 'Local' : 'UTC'}
        </label>
        <button type="button" class="btn main" disabled={picked === undefined} onClick={apply}>
          Apply
        </button>
      </div>
      {time && error && <InputError>{`This time ${error}.`}</InputError>}
    </div>
  );
}
