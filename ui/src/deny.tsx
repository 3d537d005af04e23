// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { Notice } from './components';
import * as f from './format';
import { useData } from './hooks';
import { href } from './router';

/** A deny rule. Exactly one of selector, pattern and dashboard is not empty. */
export interface DenyRule {
  id: string;
  selector: string;
  pattern: string;
  dashboard: string;
  reason: string;
  added_by: string; // Empty unless the user has the role admin.
  added: string;
  expires: string;
}

export const useDenyRules = (every: number) => useData<DenyRule[]>('/status/deny_rules', {}, every);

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
