// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

import { useEffect, useLayoutEffect, useRef } from 'preact/hooks';
import { LoadError, useLazy } from '../lazy';
import { PageNotice } from '../notices';
import { completion, highlighting, linting } from '../settings';
import type { Handle } from './codemirror';

interface Props {
  content: { text: string }; // Passing a new object replaces the editor's text.
  onChange: (text: string) => void;
  onRun: () => void;
  autofocus: boolean; // Whether to take the focus when the editor appears.
  label: string;
}

const loadCodeMirror = () => import('./codemirror');

/**
 * The expression input. It starts as a plain textarea, and switches to CodeMirror once that has
 * loaded.
 */
export function Editor(p: Props) {
  const box = useRef<HTMLDivElement>(null);
  const field = useRef<HTMLTextAreaElement>(null);
  const handle = useRef<Handle | null>(null);
  const latest = useRef(p);
  latest.current = p;
  const options = [completion.use(), highlighting.use(), linting.use()];
  const { module: codeMirror, failed } = useLazy(loadCodeMirror);

  useEffect(() => {
    if (!codeMirror || !box.current) return;
    const plain = field.current;
    const focused = plain !== null && document.activeElement === plain;
    handle.current = codeMirror.open(box.current, {
      text: plain?.value ?? latest.current.content.text,
      label: latest.current.label,
      onChange: (text) => latest.current.onChange(text),
      onRun: () => latest.current.onRun(),
      completion: options[0],
      highlighting: options[1],
      linting: options[2],
    });
    if (plain) plain.hidden = true;
    if (focused) handle.current.focus(plain.selectionStart);
    return () => {
      if (handle.current && field.current) field.current.value = handle.current.text();
      handle.current?.close();
      handle.current = null;
      if (field.current) field.current.hidden = false;
    };
  }, [codeMirror, ...options]);
  // These effects must run before the next key arrives, which would otherwise be overwritten or
  // taken for a shortcut.
  useLayoutEffect(() => {
    if (field.current) field.current.value = p.content.text;
    handle.current?.set(p.content.text);
  }, [p.content]);
  useLayoutEffect(() => {
    if (p.autofocus) field.current?.focus();
  }, []);

  return (
    <div class="editor" ref={box}>
      <textarea
        ref={field}
        rows={1}
        spellcheck={false}
        aria-label={p.label}
        placeholder="Expression"
        onInput={(e) => p.onChange(e.currentTarget.value)}
        onKeyDown={(e) => {
          if (e.key !== 'Enter' || e.shiftKey) return;
          e.preventDefault();
          p.onRun();
        }}
      />
      {failed && (
        <PageNotice id="editor">
          <LoadError subject="autocomplete and highlighting" />
        </PageNotice>
      )}
    </div>
  );
}
