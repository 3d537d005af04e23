// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The parts of a rule that the Alerts and Rules pages both show.
import { Badge, LabelSet, Notice, Time, type Tone } from '../components';
import * as f from '../format';
import { queryFor } from '../query/panels';
import { href } from '../router';
import type { AlertState, Rule, RuleGroup } from '../types';

export type RuleState = AlertState | 'failing';

export const tones: Record<RuleState, Tone> = { firing: 'bad', failing: 'bad', pending: 'warn', unknown: 'dim', inactive: 'ok' };

/** Reports whether the evaluating node has run a rule or group. An earlier leader's runs are unknown. */
export const hasRun = (of: Pick<Rule, 'lastEvaluation'>) => f.parseTimestamp(of.lastEvaluation) > 0;
export const notRunYet = 'not yet run on the evaluating node';

export const isFailing = (rule: Rule) => rule.health === 'err';

/**
 * Returns the state of an alerting rule. The API calls every rule without alerts inactive, but only
 * a successful evaluation shows that its condition is false.
 */
export function ruleState(rule: Rule): RuleState {
  if (rule.state === 'firing' || rule.state === 'pending') return rule.state;
  if (isFailing(rule)) return 'failing';
  const evaluated = rule.health === 'ok' && !rule.held;
  return evaluated && rule.state === 'inactive' ? 'inactive' : 'unknown';
}

export function StateBadge({ rule }: { rule: Rule }) {
  const state = ruleState(rule);
  return <Badge tone={tones[state]}>{state}</Badge>;
}

/** Explains the paused rules, if there are any. */
export function HeldNotice({ rules }: { rules: Rule[] }) {
  const n = rules.filter((r) => r.held).length;
  if (!n) return null;
  return (
    <Notice tone="warn" title={`${f.count(n)} ${n === 1 ? 'rule is' : 'rules are'} paused`}>
      Their input is incomplete, so they are not evaluated. Rules on series from remote write or OTLP resume 30 seconds after an outage. Rules on the history of
      a Prometheus server resume when the migration has imported it.
    </Notice>
  );
}

export function HeldBadge({ rule }: { rule: Rule }) {
  if (!rule.held) return null;
  return (
    <Badge tone="warn" title="This rule reads series that lack samples, because of an outage or a migration">
      paused
    </Badge>
  );
}

/** Shows the definition of a rule. onPick is called with a label that the user clicks. */
export function RuleBody({ rule, group, onPick }: { rule: Rule; group: RuleGroup; onPick?: (name: string, value: string) => void }) {
  return (
    <div class="rule-body">
      <pre class="code wrap">{rule.query}</pre>
      <p class="row dim">
        <a href={href('query', queryFor(rule.query))}>Run query</a>
        {rule.type === 'alerting' && (
          <a href={href('query', queryFor(`ALERTS{alertname=${f.quote(rule.name)}}`, { tab: 'graph' }))}>Alert history</a>
        )}
        {!!rule.duration && <span>for {f.duration(rule.duration * 1000)}</span>}
        {!!rule.keepFiringFor && <span>keep firing for {f.duration(rule.keepFiringFor * 1000)}</span>}
        <span>every {f.duration(group.interval * 1000)}</span>
        {hasRun(rule) ? (
          <span>
            evaluated <Time at={rule.lastEvaluation} ago />, took {f.took(rule.evaluationTime)}
          </span>
        ) : (
          <span>{notRunYet}</span>
        )}
        <span class="file">{group.file}</span>
      </p>
      {rule.labels && Object.keys(rule.labels).length > 0 && <LabelSet labels={rule.labels} onPick={onPick} />}
      {rule.annotations &&
        Object.entries(rule.annotations).map(([k, v]) => (
          <p key={k}>
            <span class="dim">{k}</span> {v}
          </p>
        ))}
    </div>
  );
}
