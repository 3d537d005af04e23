// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useEffect, useRef, useState } from 'preact/hooks';
import { NeedsQuorum, useAction } from '../action';
import { call, type APIResponse, type Params } from '../api';
import { serverNow } from '../clock';
import { ServedBy, type Column, Copy, Notice, RequestStatus, Table, Time } from '../components';
import * as f from '../format';
import { useData } from '../hooks';
import { OutcomeNotice, outcomeOf, type Outcome } from '../outcome';
import { queryFor } from '../query/panels';
import { TimeField } from '../query/picker';
import { AdminRequirement, useAdmin } from '../role';
import { base, href } from '../router';
import type { RuleGroup } from '../types';
import { ReloadNotice } from './reload';

interface RuleReport {
  group: string;
  record: string;
  interval: number; // In milliseconds. The samples are at its multiples.
  written: number;
  existing: number;
  differing: number;
  expired: number;
  failed: number;
  error?: string;
}

/** The commands that delete the existing samples which differ, and the start of the backfill that replaces them. */
interface Repair {
  deletes: string[];
  decisions: { text: string; previews: string[] }[];
  start: number;
}

/** The response for one slice of the time range, or the sum of several. */
interface Report {
  fingerprint: string;
  start: number;
  end: number;
  next: number;
  rules: RuleReport[];
  warnings: string[];
  state?: string;
  repair?: Repair;
}

const isDone = (r: Report) => r.next > r.end;

function add(total: Report, slice: Report): Report {
  if (slice.fingerprint !== total.fingerprint) throw new Error('The rules have changed during the backfill, or differ between the nodes.');
  const rules = total.rules.map((r, i) => {
    const sum = { ...r, error: r.error ?? slice.rules[i].error };
    for (const count of ['written', 'existing', 'differing', 'expired', 'failed'] as const) sum[count] += slice.rules[i][count];
    return sum;
  });
  return { ...slice, start: total.start, rules, warnings: [...new Set([...total.warnings, ...slice.warnings])] };
}

/** Requests one slice after the other, until the range is complete. total holds the earlier slices. */
async function requestSlices(params: Params, total: Report | undefined, signal: AbortSignal, onProgress: (total: Report) => void): Promise<APIResponse<Report>> {
  const options = { method: 'POST', timeout: 11 * 60_000, retryFor: 60_000, idempotent: true, signal } as const;
  for (;;) {
    const rest: Params = total ? { start: total.next / 1000, end: total.end / 1000, state: total.state } : {};
    const response = await call<Report>('/admin/rules/backfill', { ...params, ...rest }, options);
    const slice = { ...response.data, warnings: [...response.data.warnings, ...response.warnings] };
    total = total ? add(total, slice) : slice;
    onProgress(total);
    if (isDone(total)) return { ...response, data: total, warnings: total.warnings };
  }
}

function describe({ rules, repair }: Report): string | Outcome {
  const written = rules.reduce((n, r) => n + r.written, 0);
  const text = `Wrote ${f.plural(written, 'sample')}.`;
  if (rules.some((r) => r.failed)) return { tone: 'bad', title: 'Failed evaluations have left gaps', text };
  if (repair) return { tone: 'warn', title: 'Existing samples differ', text };
  if (rules.every((r) => r.written + r.existing + r.expired > 0)) return text;
  const remedy = 'Check that the input of each rule exists in the time range, and first backfill the rules that it reads.';
  return { tone: 'warn', title: 'Some rules returned no samples', text: `${text} ${remedy}` };
}

const abandoned: Outcome = { tone: 'warn', title: 'Stopped', text: 'The backfill has stopped, because you have left its page. Start it again to write the rest.' };

/** Runs a backfill until it ends, or until the user stops it or leaves. */
function useBackfill() {
  const [job, setJob] = useState<{ params: Params; total?: Report; stopped?: boolean }>({ params: {} });
  const action = useAction();
  const running = useRef<AbortController>(undefined);
  const stop = () => running.current?.abort();
  useEffect(() => () => running.current?.abort(abandoned), []);
  const backfill = async (params: Params, earlier?: Report) => {
    running.current = new AbortController();
    const { signal } = running.current;
    const show = (total?: Report) => setJob({ params, total });
    show(earlier);
    const outcome = await outcomeOf(requestSlices(params, earlier, signal, show), describe);
    setJob(({ total }) => ({ params, total, stopped: signal.aborted }));
    if (signal.reason === abandoned) return abandoned;
    return signal.aborted ? undefined : outcome;
  };
  const run = (params: Params, earlier?: Report) => action.run('Backfilling', () => backfill(params, earlier));
  const unfinished = job.total ? !isDone(job.total) : job.stopped;
  const resume = unfinished && !action.busy ? () => run(job.params, job.total) : undefined;
  const repeat = (start: number, end: number) => run({ ...job.params, start: start / 1000, end: end / 1000 });
  return { ...job, busy: action.busy, outcome: action.outcome, run, stop, resume, repeat };
}

const example = `groups:
- name: history
  rules:
  - record: job:http_requests:rate5m
    expr: sum by (job) (rate(http_requests_total[5m]))`;

const groupID = (g: RuleGroup) => JSON.stringify({ namespace: g.file, name: g.name });

export default function BackfillPage() {
  const loaded = useData<{ groups: RuleGroup[] }>('/rules', { type: 'record' }, 15_000);
  const groups = loaded.data?.groups ?? [];
  const [chosen, setChosen] = useState<string[]>([]);
  const ids = groups.map(groupID).filter((id) => chosen.includes(id)); // A refresh can remove a group.
  const [file, setFile] = useState('');
  const backfill = useBackfill();
  const admin = useAdmin();
  const canStart = admin.enabled && admin.hasLeader;
  const submit = (e: Event) => {
    e.preventDefault();
    const form = new FormData(e.currentTarget as HTMLFormElement);
    const rules: Params = ids.length ? { id: ids } : { rules: file, filename: 'Rule file' };
    void backfill.run({ ...rules, start: String(form.get('start')).trim(), end: String(form.get('end')).trim() });
  };
  return (
    <>
      <div class="head">
        <h1>Backfill</h1>
        <ServedBy of={loaded} />
      </div>
      <RequestStatus of={loaded} subject="rules" />
      <ReloadNotice />
      <form class="card" onSubmit={submit}>
        <header>
          <h2>Compute the history of recording rules</h2>
          <AdminRequirement />
        </header>
        <fieldset class="body column" hidden={!admin.shown} disabled={!admin.permitted}>
          <label class="labelled">
            Rule groups (hold Ctrl or ⌘ to select several)
            <select multiple size={Math.min(groups.length + 1, 8)} onChange={(e) => setChosen(Array.from(e.currentTarget.selectedOptions, (o) => o.value).filter(Boolean))}>
              <option value="" selected={!ids.length}>
                Paste a rule file
              </option>
              {groups.map((g) => (
                <option key={groupID(g)} value={groupID(g)} selected={ids.includes(groupID(g))}>
                  {g.name} ({g.file})
                </option>
              ))}
            </select>
          </label>
          {!ids.length && (
            <label class="labelled">
              Rule file
              <textarea class="mono" rows={7} required spellcheck={false} placeholder={example} value={file} onInput={(e) => setFile(e.currentTarget.value)} />
            </label>
          )}
          <div class="row">
            <TimeField label="Start (age or UTC time)" local={false} ages name="start" required placeholder="30d or 2026-01-31" />
            <TimeField label="End (age or UTC time)" local={false} ages name="end" placeholder="now" />
          </div>
          {admin.permitted && !admin.hasLeader && !backfill.busy && <NeedsQuorum />}
          <div class="row">
            <button type="submit" class="btn" disabled={backfill.busy || !canStart}>
              Start backfill
            </button>
            {(backfill.busy || backfill.resume) && (
              <button type="button" class="btn" disabled={!backfill.busy && !canStart} onClick={backfill.resume ?? backfill.stop}>
                {backfill.resume ? 'Resume' : 'Stop'}
              </button>
            )}
            <span class="dim">Existing samples are never overwritten. Leaving this page stops the backfill.</span>
          </div>
        </fieldset>
      </form>
      <OutcomeNotice of={backfill.outcome} />
      {backfill.busy && !backfill.total && <FirstSlice />}
      {backfill.stopped && !backfill.total && <StoppedEarly />}
      {backfill.total && <Progress of={backfill.total} busy={backfill.busy} />}
      {backfill.total && isDone(backfill.total) && <RepairSteps of={backfill.total} repeat={backfill.repeat} />}
    </>
  );
}

const maxPoints = 1000;

/**
 * Returns the URL of a graph of a recorded metric, over the range that has been evaluated. The
 * default step would miss the samples of a rule whose interval exceeds the lookback.
 */
function resultURL({ record, interval }: RuleReport, { start, end, next }: Report): string {
  const until = Math.min(next, end);
  const range = Math.max(Math.ceil((until - start) / 60_000), 1) * 60_000;
  const step = Math.ceil(range / interval / maxPoints) * interval;
  const selector = f.selector({ __name__: record });
  const expr = step > interval ? `last_over_time(${selector}[${f.duration(step)}])` : selector;
  return href('query', queryFor(expr, { tab: 'graph', end: until, range: step > range ? step : range, step }));
}

const columns = (report: Report): Column<RuleReport>[] => [
  { name: 'Group', cell: (r) => r.group },
  {
    name: 'Rule',
    cell: (r) => (
      <>
        {/* In this tab, the link would stop the backfill and discard its report. */}
        <a href={resultURL(r, report)} target="_blank" rel="noreferrer" title="Graph the result in a new tab">
          <code>{r.record}</code>
        </a>
        {r.error && <div class="bad-text">{r.error}</div>}
      </>
    ),
  },
  { name: 'Samples written', right: true, cell: (r) => f.count(r.written) },
  { name: 'Existing', right: true, cell: (r) => f.count(r.existing) },
  { name: 'Differing', right: true, cell: (r) => f.count(r.differing) },
  { name: 'Expired', right: true, cell: (r) => f.count(r.expired) },
  { name: 'Failed evaluations', right: true, cell: (r) => f.count(r.failed) },
];

const waiting = 'Waiting for a quorum and a leader';

/** Stands in for Progress until the server's first response, which says how far it has come. */
function FirstSlice() {
  const [started] = useState(serverNow);
  const { hasLeader } = useAdmin();
  return (
    <section class="card" aria-label="Progress">
      <header>
        <h2 aria-live="polite">{hasLeader ? 'Running' : waiting}</h2>
        {hasLeader && (
          <span class="dim">
            Evaluating the first part of the time range, for <Time at={started} elapsed />
          </span>
        )}
      </header>
      <div class="body column">
        <progress aria-label="Evaluated part of the time range" />
      </div>
    </section>
  );
}

function StoppedEarly() {
  return (
    <section class="card" aria-label="Progress">
      <header>
        <h2 aria-live="polite">Stopped</h2>
        <span class="dim">The first part of the time range had not finished. It may still have been written.</span>
      </header>
    </section>
  );
}

function Progress({ of, busy }: { of: Report; busy?: boolean }) {
  const warnings = isDone(of) ? [] : of.warnings; // The outcome then shows them.
  const activity = useAdmin().hasLeader ? 'Running' : waiting;
  return (
    <section class="card" aria-label="Progress">
      <header>
        <h2 aria-live="polite">{isDone(of) ? 'Finished' : busy ? activity : 'Stopped'}</h2>
        <span class="dim">
          Evaluated from <Time at={of.start} /> to <Time at={of.next} />
        </span>
      </header>
      <div class="body column">
        <progress aria-label="Evaluated part of the time range" value={(of.next - of.start) / (of.end + 1 - of.start)} />
        {warnings.map((text) => (
          <Notice key={text} tone="warn">
            {text}
          </Notice>
        ))}
      </div>
      <Table label="Results by rule" columns={columns(of)} rows={of.rules} id={(_, i) => i} />
    </section>
  );
}

function RepairSteps({ of: { repair, end }, repeat }: { of: Report; repeat: (start: number, end: number) => void }) {
  const { enabled, hasLeader } = useAdmin();
  if (!repair) return null;
  return (
    <section class="card" aria-label="Repair">
      <header>
        <h2>Repair the existing samples</h2>
      </header>
      <div class="body column">
        <Commands of={repair.deletes}>These samples were computed from incomplete history. To repair them, delete them. Live results are not selected.</Commands>
        {repair.decisions.map(({ text, previews }, i) => (
          <Commands key={i} of={previews}>{`The ${text} Preview the samples. If you decide to delete them, remove --dry-run.`}</Commands>
        ))}
        <div class="row">
          <button type="button" class="btn" disabled={!enabled || !hasLeader} onClick={() => repeat(repair.start, end)}>
            Backfill the deleted range
          </button>
          <span class="dim">
            It starts at <Time at={repair.start} />. Afterward, backfill any other rules that read these.
          </span>
        </div>
      </div>
    </section>
  );
}

function Commands({ of, children }: { of: string[]; children: string }) {
  if (!of.length) return null;
  const url = base.origin + base.pathname.replaceAll("'", '%27');
  const commands = of.map((command) => `${command} --url='${url}'`);
  return (
    <>
      <Notice tone="warn">{children}</Notice>
      {commands.map((command) => (
        <div key={command}>
          <pre class="code wrap">{command}</pre>
          <Copy text={command} />
        </div>
      ))}
    </>
  );
}
