// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useEffect, useMemo, useState } from 'preact/hooks';
import type { Params } from '../api';
import { DescriptionList, Dialog, Notice, Series, Time } from '../components';
import * as f from '../format';
import { outcomeOf, OutcomeNotice, type Outcome } from '../outcome';
import { TimeField } from '../query/picker';
import { localTime } from '../settings';
import { Truncated } from '../truncated';
import type { Labels } from '../types';
import { Failure, post, useRequest } from './request';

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

/** A delete that awaits confirmation. */
interface Plan {
  params: Params;
  preview: Preview;
  grown?: boolean; // The user has confirmed a smaller preview.
}

const dryRun = async (params: Params, signal: AbortSignal) => (await post<Preview>('delete_series/preview', params, Infinity, signal)).data;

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

function parseForm(form: FormData): Params {
  const text = (name: string) => String(form.get(name)).trim();
  const selectors = text('selectors').split('\n');
  return { 'match[]': selectors.filter((s) => s.trim()), start: text('start') || undefined, end: text('end') || undefined };
}

export function DeleteSeries({ onChange }: { onChange: () => void }) {
  const local = localTime.use();
  const [plan, setPlan] = useState<Plan>();
  const [outcome, setOutcome] = useState<Outcome>();
  const [deleting, setDeleting] = useState(false);
  const request = useRequest();
  // Leaving the page stops a dry run, and thus a delete that has not been sent yet.
  const mounted = useMemo(() => new AbortController(), []);
  useEffect(() => () => mounted.abort(), []);

  const showPreview = async (form: FormData) => {
    setOutcome(undefined);
    setDeleting(false);
    const params = parseForm(form);
    const preview = await dryRun(params, mounted.signal);
    // Samples that are newer than the preview must survive.
    setPlan({ params: { ...params, end: endOf(preview) / 1000 }, preview });
  };
  const commit = async ({ params, preview }: Plan) => {
    setPlan(undefined);
    const recount = await dryRun(params, mounted.signal);
    if (exceeds(recount, preview)) return setPlan({ params, preview: recount, grown: true });
    setDeleting(true);
    setOutcome(await outcomeOf(post('delete_series', params, 1), () => describeDelete(recount)));
    onChange();
  };
  const submit = (e: Event) => {
    e.preventDefault();
    const form = new FormData(e.currentTarget as HTMLFormElement);
    void request.run(() => showPreview(form));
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
          <button type="submit" class="btn" disabled={request.busy}>
            Preview
          </button>
          <span class="dim" role="status">
            {!request.busy ? 'Nothing is deleted until you confirm.' : deleting ? 'Deleting…' : 'Counting the samples…'}
          </span>
        </div>
      </form>
      <OutcomeNotice of={outcome} />
      {outcome?.failed && <p class="dim">A preview shows whether the delete has taken effect.</p>}
      <Failure title="The preview failed" error={request.error} />
      {plan && <Confirmation plan={plan} onConfirm={() => request.run(() => commit(plan))} onClose={() => setPlan(undefined)} />}
    </>
  );
}

const phrase = 'delete everything';

function Confirmation({ plan, onConfirm, onClose }: { plan: Plan; onConfirm: () => void; onClose: () => void }) {
  const [typed, setTyped] = useState('');
  const p = plan.preview;
  const empty = !p.samples && !mayMatchHidden(p);
  return (
    <Dialog title={p.samples ? `Delete ${f.count(p.series)} series?` : mayMatchHidden(p) ? 'Delete hidden samples?' : 'No samples match'} onClose={onClose}>
      {plan.grown && <Notice tone="warn">More samples match than before, so nothing was deleted yet.</Notice>}
      {p.matches_everything && (
        <Notice tone="bad" title="This matches everything">
          Every series would lose all of its samples in the time range.
        </Notice>
      )}
      {p.warnings.map((text, i) => (
        <Notice key={i} tone="warn">
          {text}
        </Notice>
      ))}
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
        <button type="button" class="btn danger" disabled={empty || (p.matches_everything && typed.trim() !== phrase)} onClick={onConfirm}>
          Delete
        </button>
      </div>
    </Dialog>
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
