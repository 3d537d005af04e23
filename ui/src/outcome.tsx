// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The outcome of a request that changes or checks something. No page decides on its own that such a
// request has succeeded.
import { APIError, isDenied, message, type APIResponse } from './api';
import { Notice } from './components';
import { sentence } from './cluster/health';

export interface Outcome {
  tone: 'ok' | 'warn' | 'bad';
  title?: string;
  text: string;
  warnings?: string[];
  failed?: boolean; // The request may be repeated.
}

/** Reports whether a request has ended without a node's answer, so that it may have taken effect. */
const isUnanswered = (e: unknown) => e instanceof APIError && (e.status === 0 || (!e.node && (e.status === 502 || e.status === 504)));

/**
 * Waits for a request, and never throws. describe returns the text of a success, or another outcome
 * if the data reports a problem. A response with warnings is never a plain success.
 */
export async function outcomeOf<T>(request: Promise<APIResponse<T>>, describe: (data: T) => string | Outcome): Promise<Outcome> {
  try {
    const { data, warnings } = await request;
    const described = describe(data);
    if (typeof described !== 'string') return { ...described, warnings };
    return warnings.length ? { tone: 'warn', title: 'Incomplete', text: described, warnings } : { tone: 'ok', text: described };
  } catch (e) {
    if (!isUnanswered(e)) return { tone: 'bad', title: isDenied(e) ? 'Access denied' : 'Operation failed', text: message(e), failed: true };
    return { tone: 'bad', title: 'The outcome is unknown', text: `${message(e)} The operation may still take effect.`, failed: true };
  }
}

export function OutcomeNotice({ of }: { of?: Outcome }) {
  if (!of) return null;
  return (
    <Notice tone={of.tone} title={of.title}>
      {of.text}
      {of.warnings?.map((warning) => (
        <p key={warning}>{sentence(warning)}</p>
      ))}
    </Notice>
  );
}
