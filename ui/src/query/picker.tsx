// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useState } from 'preact/hooks';
import { serverNow } from '../clock';
import { Menu } from '../components';
import * as f from '../format';

interface Props {
  value: number | null; // In Unix milliseconds. null means now.
  local: boolean; // Whether to show local time instead of UTC.
  onChange: (value: number) => void;
}

/** A labelled text field of a form, which a picker can fill in. */
export function TimeField({ label, local, ...input }: { label: string; local: boolean; name: string; placeholder: string; required?: boolean }) {
  const [text, setText] = useState('');
  return (
    <div class="time-input time-field">
      <label class="labelled">
        {label}
        <input {...input} value={text} onInput={(e) => setText(e.currentTarget.value)} />
      </label>
      <DateTimePicker value={f.parseTime(text, local) ?? null} local={local} onChange={(ms) => setText(f.time(ms, local))} />
    </div>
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
  const picked = time ? f.parseTime(`${date} ${time}`, local) : undefined;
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
    </div>
  );
}
