// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { call } from './api';
import { Notice } from './components';
import * as f from './format';
import { useData } from './hooks';
import { outcomeOf, type Outcome } from './outcome';
import { QueryText } from './query-text';
import { href } from './router';

/** A deny rule. Exactly one of selector, query, pattern and dashboard is not empty. */
export interface DenyRule {
  id: string;
  selector: string;
  query: string;
  pattern: string;
  dashboard: string;
  reason: string;
  added_by: string; // Empty unless the user has the role admin.
  added: string;
  expires: string;
  denied?: number; // The samples or queries on all nodes, if they were requested.
}

interface AddedRule extends DenyRule {
  matches: { total: number; queries: { query: string; count: number; cpu_seconds: number }[] };
}

export const useDenyRules = (every: number, counts?: true) => useData<DenyRule[]>('/status/deny_rules', { counts }, every);

/** Adds a rule for one query. The outcome lists the recent queries that the rule matches. */
export const denyQuery = (query: string) => outcomeOf(call<AddedRule>('/admin/deny_rules/add', { query }, { method: 'POST' }), describeAdded);

function describeAdded({ id, matches }: AddedRule): Outcome {
  const rest = matches.total - matches.queries.length;
  return {
    tone: matches.total ? 'ok' : 'warn',
    text: `Rule ${id} is in force. It matches ${f.plural(matches.total, 'recent query', 'recent queries')}.`,
    details: (
      <>
        <ul>
          {matches.queries.map((q) => (
            <li key={q.query}>
              <QueryText text={q.query} detail={`${f.plural(q.count, 'execution')}, ${f.took(q.cpu_seconds)} of CPU time`} />
            </li>
          ))}
          {rest > 0 && <li>and {f.count(rest)} more</li>}
        </ul>
        <a href={href('deny-rules')}>Show the rules</a>
      </>
    ),
  };
}

const maxNamed = 3;

/**
 * Warns on every page while samples are dropped, because targets and senders then look healthy. A
 * refused query needs no warning, since its error names the rule.
 */
export function DenyNotice() {
  const { data, error } = useDenyRules(15_000);
  const selectors = data?.map((r) => r.selector).filter(Boolean) ?? [];
  if (!selectors.length || error) return null;
  const more = selectors.length - maxNamed;
  return (
    <Notice tone="warn" title="Deny rules are dropping incoming samples.">
      They match <span class="mono">{selectors.slice(0, maxNamed).join(', ')}</span>
      {more > 0 && ` and ${f.plural(more, 'more selector')}`}. <a href={href('deny-rules')}>Show the rules</a>
    </Notice>
  );
}
