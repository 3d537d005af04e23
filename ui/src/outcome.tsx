// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The outcome of a request that changes or checks something. No page decides on its own that such a
// request has succeeded.
import type { ComponentChildren } from 'preact';
import { APIError, isDenied, message, type APIResponse } from './api';
import { Notice } from './components';
import { Message, sentence } from './message';

export interface Outcome {
  tone: 'ok' | 'info' | 'warn' | 'bad';
  title?: string;
  text: string;
  details?: ComponentChildren; // Follows the text.
  warnings?: string[];
  retryable?: boolean; // The request has failed, and may succeed if it is repeated.
}

/** Reports whether a request has ended without a node's answer, so that it may have taken effect. */
const isUnanswered = (e: unknown) => e instanceof APIError && (e.status === 0 || (!e.node && (e.status === 502 || e.status === 504)));

/** Reports whether a node has not found the object of a request. A proxy's 404 says nothing about it. */
const isNotFound = (e: unknown) => e instanceof APIError && e.status === 404 && e.node !== '';

/** Returns the outcome of a request that has certainly had no effect. */
export function failure(title: string, e: unknown): Outcome {
  const permanent = e instanceof APIError && [400, 403, 404].includes(e.status);
  return { tone: 'bad', title: isDenied(e) ? 'Access denied' : title, text: message(e), retryable: !permanent };
}

/**
 * Waits for a request, and never throws. describe returns the text of a success, or another outcome
 * if the data reports a problem. A response with warnings is never a plain success. A request that
 * removes something passes gone, the text for the case that there is nothing left to remove.
 */
export async function outcomeOf<T>(request: Promise<APIResponse<T>>, describe: (data: T) => string | Outcome, gone?: string): Promise<Outcome> {
  try {
    const { data, warnings } = await request;
    const described = describe(data);
    if (typeof described !== 'string') return { ...described, warnings: [...(described.warnings ?? []), ...warnings] };
    return warnings.length ? { tone: 'warn', title: 'Incomplete', text: described, warnings } : { tone: 'ok', text: described };
  } catch (e) {
    if (gone && isNotFound(e)) return { tone: 'info', title: 'Already gone', text: gone };
    if (!isUnanswered(e)) return failure('Operation failed', e);
    return { tone: 'bad', title: 'The outcome is unknown', text: `${message(e)} The operation may still take effect.`, retryable: true };
  }
}

export function OutcomeNotice({ of, children }: { of?: Outcome; children?: ComponentChildren }) {
  if (!of) return null;
  return (
    <Notice tone={of.tone} title={of.title}>
      <Message text={of.text} />
      {of.details}
      {of.warnings?.map((warning) => (
        <div key={warning}>
          <Message text={sentence(warning)} />
        </div>
      ))}
      {children}
    </Notice>
  );
}
