// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useEffect, useMemo, useState } from 'preact/hooks';
import { ActionStatus, NeedsQuorum, useAction } from '../action';
import { isAbort, type Params } from '../api';
import { DescriptionList, Dialog, Notice, Series, Time, Warnings } from '../components';
import * as f from '../format';
import { failure, outcomeOf, type Outcome } from '../outcome';
import { TimeField } from '../query/picker';
import { useAdmin } from '../role';
import { localTime } from '../settings';
import { Truncated } from '../truncated';
import type { Labels } from '../types';
import { post } from './request';

/** The response of a dry run. */
interface Preview {
  series: number;
  samples: number;
  more_samples?: boolean; // samples is a lower bound, and max_time an upper bound.
  min_time: number;
  max_time: number;
  hidden_max_time?: number;
  matches_everything: boolean;
  examples: Labels[];
  warnings: string[];
}

/** What the user has entered. The times are in Unix seconds. */
interface Selection extends Params {
  'match[]': string[];
  start?: string;
  end?: string;
}

/** A delete that awaits confirmation. */
interface Plan {
  selection: Selection;
  params: Params;
  preview: Preview;
  grown?: boolean; // The user has confirmed a smaller preview.
}

const dryRun = async (params: Params, signal?: AbortSignal) => (await post<Preview>('delete_series/preview', params, Infinity, signal)).data;

/** The rule of dryrun.Result.Exceeds: only one scrape in flight per series is tolerated. */
const exceeds = (recount: Preview, confirmed: Preview) =>
  recount.series > confirmed.series ||
  recount.samples > confirmed.samples + confirmed.series ||
  (recount.samples > 0 && recount.min_time < confirmed.min_time);

const mayMatchHidden = (p: Preview) => p.hidden_max_time !== undefined;

/** The rule of dryrun.Result.End: the delete covers the counted and the hidden samples. */
const endOf = (p: Preview) => Math.max(p.max_time, p.hidden_max_time ?? -Infinity);

const describeDelete = (p: Preview) =>
  `Deleted ${p.more_samples ? 'more than ' : ''}${f.plural(p.samples, 'sample')} of ${f.count(p.series)} series.` +
  (mayMatchHidden(p) ? ' Any matching hidden samples were deleted too.' : '');

function parseForm(form: FormData): Selection {
  const text = (name: string) => String(form.get(name)).trim();
  const selectors = text('selectors').split('\n');
  return { 'match[]': selectors.filter((s) => s.trim()), start: text('start') || undefined, end: text('end') || undefined };
}

const grown: Outcome = { tone: 'warn', title: 'Nothing was deleted', text: 'More samples matched than were confirmed.' };

export function DeleteSeries() {
  const local = localTime.use();
  const [plan, setPlan] = useState<Plan>();
  const action = useAction();
  // Leaving the page stops a preview, but not a delete that the user has confirmed.
  const mounted = useMemo(() => new AbortController(), []);
  useEffect(() => () => mounted.abort(), []);

  const showPreview = async (selection: Selection) => {
    try {
      const preview = await dryRun(selection, mounted.signal);
      // Samples that are newer than the preview must survive.
      setPlan({ selection, params: { ...selection, end: endOf(preview) / 1000 }, preview });
    } catch (e) {
      if (!isAbort(e)) return failure('The preview failed', e);
    }
  };
  const recountAndDelete = async (confirmed: Plan): Promise<Outcome> => {
    let recount: Preview;
    try {
      recount = await dryRun(confirmed.params);
    } catch (e) {
      return failure('Cannot count the samples again, so nothing was deleted', e);
    }
    if (exceeds(recount, confirmed.preview)) {
      setPlan({ ...confirmed, preview: recount, grown: true });
      return grown;
    }
    const outcome = await outcomeOf(post('delete_series', confirmed.params, 1), () => describeDelete(recount));
    return outcome.retryable ? { ...outcome, warnings: ['A preview shows whether the delete has taken effect.'] } : outcome;
  };
  const commit = (confirmed: Plan) => {
    setPlan(undefined);
    void action.run('Deleting series', () => recountAndDelete(confirmed));
  };
  const submit = (e: Event) => {
    e.preventDefault();
    const selection = parseForm(new FormData(e.currentTarget as HTMLFormElement));
    void action.run('Counting the samples', () => showPreview(selection));
  };
  const zone = local ? 'local time' : 'UTC';
  return (
    <>
      <form class="column" onSubmit={submit}>
        <label class="labelled">
          Selectors, one per line
          <textarea name="selectors" class="mono" rows={2} required spellcheck={false} placeholder={'up{job="old"}'} />
        </label>
        <div class="row">
          <TimeField label={`Start (${zone})`} local={local} name="start" placeholder="Oldest sample" />
          <TimeField label={`End (${zone})`} local={local} name="end" placeholder="Newest sample" />
        </div>
        <div class="row">
          <button type="submit" class="btn" aria-disabled={action.busy}>
            Preview
          </button>
          {!action.busy && <span class="dim">Nothing is deleted until you confirm.</span>}
        </div>
      </form>
      <ActionStatus of={action} />
      {plan && <Confirmation plan={plan} onConfirm={() => commit(plan)} onClose={() => setPlan(undefined)} />}
    </>
  );
}

const phrase = 'delete everything';

function Confirmation({ plan, onConfirm, onClose }: { plan: Plan; onConfirm: () => void; onClose: () => void }) {
  const [typed, setTyped] = useState('');
  const p = plan.preview;
  const empty = !p.samples && !mayMatchHidden(p);
  const { enabled, hasLeader } = useAdmin();
  const confirmed = !p.matches_everything || typed.trim() === phrase;
  return (
    <Dialog title={p.samples ? `Delete ${f.count(p.series)} series?` : mayMatchHidden(p) ? 'Delete hidden samples?' : 'No samples match'} onClose={onClose}>
      {plan.grown && <Notice tone="warn">More samples match than before, so nothing was deleted yet.</Notice>}
      {p.matches_everything && (
        <Notice tone="bad" title="This matches everything">
          Every series would lose all of its samples in the time range.
        </Notice>
      )}
      {!hasLeader && <NeedsQuorum />}
      <Warnings of={p.warnings} />
      <Selected of={plan.selection} />
      {p.samples > 0 && <Summary of={p} />}
      {p.matches_everything && (
        <label class="labelled">
          Type "{phrase}" to continue
          <input value={typed} autocomplete="off" onInput={(e) => setTyped(e.currentTarget.value)} />
        </label>
      )}
      <div class="row end">
        <button type="button" class="btn" onClick={onClose}>
          Cancel
        </button>
        <button type="button" class="btn danger" disabled={empty || !confirmed || !enabled || !hasLeader} onClick={onConfirm}>
          Delete
        </button>
      </div>
    </Dialog>
  );
}

/** Repeats the form, which the dialog covers. */
function Selected({ of }: { of: Selection }) {
  const zone = localTime.use() ? 'local time' : 'UTC';
  const bound = (seconds: string | undefined, unbounded: string) => (seconds ? <Time at={Number(seconds) * 1000} /> : unbounded);
  const selectors = of['match[]'].map((selector, i) => (
    <div key={i} class="series">
      {selector}
    </div>
  ));
  return (
    <DescriptionList
      of={[
        [selectors.length > 1 ? 'Selectors' : 'Selector', selectors],
        [`Start (${zone})`, bound(of.start, 'The oldest sample')],
        [`End (${zone})`, bound(of.end, 'The newest sample')],
      ]}
    />
  );
}

function Summary({ of }: { of: Preview }) {
  return (
    <>
      <DescriptionList
        of={[
          ['Series', f.count(of.series)],
          ['Samples', (of.more_samples ? 'More than ' : '') + f.count(of.samples)],
          ['Oldest sample', <Time at={of.min_time} />],
          [of.more_samples ? 'Up to' : 'Newest sample', <Time at={of.max_time} />],
        ]}
      />
      <ul class="matched-series" aria-label="Matching series" tabIndex={0}>
        {of.examples.map((labels, i) => (
          <li key={i}>
            <Series metric={labels} />
          </li>
        ))}
      </ul>
      <Truncated shown={of.examples.length} total={of.series} noun="series" />
      <p>The delete applies to all nodes and to long-term storage. Only a backup can undo it.</p>
    </>
  );
}
