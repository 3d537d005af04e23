// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// How the UI refuses a value that it cannot read, whether the user has typed it or a link has it.
import { useLayoutEffect, useState } from 'preact/hooks';
import { Notice } from './components';

/**
 * Returns the attributes of a text input that is submitted by Enter or by leaving it. shown is the
 * text of the value in effect. submit applies a text, or returns an error that reads as the end of
 * a sentence about the text. A refused text stays in the input, and problem says why.
 */
export function useCheckedInput(shown: string, submit: (text: string) => string | void) {
  const [text, setText] = useState(shown);
  const [problem, setProblem] = useState('');
  const reset = () => {
    setText(shown);
    setProblem('');
  };
  useLayoutEffect(reset, [shown]);
  const commit = () => {
    const typed = text.trim();
    const error = typed === shown ? undefined : submit(typed);
    if (error) setProblem(`"${typed}" ${error}.`);
    else reset();
  };
  const attributes = {
    value: text,
    'aria-invalid': !!problem,
    onInput: (e: { currentTarget: HTMLInputElement }) => setText(e.currentTarget.value),
    onBlur: commit,
    onKeyDown: (e: KeyboardEvent) => {
      if (e.key !== 'Enter') return;
      e.preventDefault();
      commit();
    },
  };
  return { attributes, problem };
}

/** Says why a value was refused, on a line of its own below a row of controls. */
export function InputError({ children }: { children: string }) {
  if (!children) return null;
  return (
    <p class="input-error bad-text" role="alert">
      {children}
    </p>
  );
}

/** Lists the problems that a LinkReader has found. */
export function LinkProblems({ of }: { of: string[] }) {
  if (!of.length) return null;
  return (
    <Notice tone="bad" title="The link has an invalid value. The default is used instead.">
      {of.map((problem) => (
        <p key={problem}>{problem}</p>
      ))}
    </Notice>
  );
}
