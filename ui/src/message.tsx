// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The server's errors and warnings, as they are shown to people.
import { message, needsSignIn } from './api';
import { SignIn } from './role';

/** Turns the server's text into a sentence. A leading flag or metric name keeps its case. */
export const sentence = (text: string) => text.replace(/^[a-z]+ /, (word) => word[0].toUpperCase() + word.slice(1)).replace(/\.?$/, '.');

/** The beginning of an error of Go's network libraries. */
const networkError = /(?:Get|Post|Put) "|(?:dial|read|write) tcp|http2: |stream error|tls: |context deadline exceeded|(?:unexpected )?EOF\b/.source;
/** After a colon, such an error ends at a semicolon, where the server adds a remedy. */
const afterColon = new RegExp(`: (?:${networkError})[^;\\n]*`, 'g');
const inParentheses = new RegExp(` \\((?:${networkError})[^)]*\\)`, 'g');
const maxSummaryLength = 600;

/** Returns the text without the details that few readers need. */
export function summarize(text: string): string {
  const summary = text.replaceAll(inParentheses, '').replaceAll(afterColon, ': no response');
  return summary.length > maxSummaryLength ? `${summary.slice(0, maxSummaryLength)}…` : summary;
}

/** Shows the summary of a text from the server, and the whole text on request. */
export function Message({ text, summary = summarize(text) }: { text: string; summary?: string }) {
  return (
    <>
      {summary}
      {summary !== text && (
        <details class="raw">
          <summary>Details</summary>
          <pre tabIndex={0}>{text}</pre>
        </details>
      )}
    </>
  );
}

/** Shows why a request has failed, with a link to sign in if that would help. */
export function ErrorMessage({ of: error }: { of: unknown }) {
  return (
    <>
      <Message text={message(error)} /> {needsSignIn(error) && <SignIn />}
    </>
  );
}
