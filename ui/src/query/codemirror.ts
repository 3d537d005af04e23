// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The CodeMirror expression editor. Its libraries are the largest part of the UI, so this module is
// loaded lazily.
import { acceptCompletion, autocompletion, closeBrackets, closeBracketsKeymap, closeCompletion, moveCompletionSelection, selectedCompletion } from '@codemirror/autocomplete';
import { defaultKeymap, history, historyKeymap, insertNewlineAndIndent } from '@codemirror/commands';
import { bracketMatching, forceParsing, HighlightStyle, syntaxHighlighting, syntaxTree } from '@codemirror/language';
import { lintKeymap } from '@codemirror/lint';
import { EditorState, Prec, StateField, type Extension } from '@codemirror/state';
import { drawSelection, EditorView, keymap, placeholder, showTooltip, type Tooltip } from '@codemirror/view';
import { PromQLExtension } from '@prometheus-io/codemirror-promql';
import { tags } from '@lezer/highlight';
import { completionSource } from './completion';
import { signature } from './functions';

export interface Options {
  text: string;
  label: string;
  onChange: (text: string) => void;
  onRun: () => void;
  completion: boolean;
  highlighting: boolean;
  linting: boolean;
}

export interface Handle {
  text(): string;
  set(text: string): void;
  focus(at?: number): void;
  close(): void;
}

const highlightStyle = HighlightStyle.define([
  { tag: [tags.keyword, tags.operatorKeyword, tags.modifier], color: 'var(--code-keyword)' },
  { tag: [tags.function(tags.variableName), tags.standard(tags.name)], color: 'var(--code-function)' },
  { tag: tags.labelName, color: 'var(--code-label)' },
  { tag: tags.string, color: 'var(--code-string)' },
  { tag: [tags.number, tags.literal], color: 'var(--code-number)' },
  { tag: tags.comment, color: 'var(--dim)', fontStyle: 'italic' },
  { tag: tags.invalid, color: 'var(--bad)' },
]);

/** Returns a tooltip with the signature of the function or aggregation around the cursor. */
function hint(state: EditorState): Tooltip | null {
  const { head, empty } = state.selection.main;
  if (!empty) return null;
  for (let node = syntaxTree(state).resolveInner(head, -1); node.parent; node = node.parent) {
    if (node.name !== 'FunctionCall' && node.name !== 'AggregateExpr') continue;
    const name = node.firstChild;
    if (!name || head <= name.to || head >= node.to + (state.sliceDoc(node.to - 1, node.to) === ')' ? 0 : 1)) continue;
    const text = signature(state.sliceDoc(name.from, name.to));
    if (!text) return null;
    return {
      pos: name.from,
      above: true,
      create: () => {
        const dom = document.createElement('div');
        dom.className = 'cm-signature';
        const code = document.createElement('code');
        code.textContent = text.form;
        dom.append(code, ` ${text.description}`);
        return { dom };
      },
    };
  }
  return null;
}

const signatures = StateField.define<Tooltip | null>({
  create: hint,
  update: (old, t) => (t.docChanged || t.selection ? hint(t.state) : old),
  provide: (f) => showTooltip.from(f),
});

/** Inserts the chosen completion, or else the best one. Without a list, the key moves the focus. */
function complete(view: EditorView): boolean {
  if (!selectedCompletion(view.state)) moveCompletionSelection(true)(view);
  return acceptCompletion(view);
}

export function open(parent: HTMLElement, o: Options): Handle {
  const promql = new PromQLExtension()
    .activateCompletion(o.completion)
    .activateLinter(o.linting)
    .setComplete({ completeStrategy: completionSource() });
  const run = (view: EditorView) => {
    closeCompletion(view);
    o.onRun();
    return true;
  };
  const extensions: Extension[] = [
    promql.asExtension(),
    // The list opens without a selection, so Enter completes only what the user has chosen. The
    // list's own keys take precedence over the keys below.
    autocompletion({ activateOnTyping: o.completion, selectOnOpen: false, interactionDelay: 0, maxRenderedOptions: 60, icons: false }),
    closeBrackets(),
    bracketMatching(),
    history(),
    drawSelection(),
    placeholder('Expression'),
    EditorView.lineWrapping,
    EditorView.contentAttributes.of({ 'aria-label': o.label, spellcheck: 'false' }),
    EditorView.updateListener.of((u) => u.docChanged && o.onChange(u.state.doc.toString())),
    signatures,
    keymap.of(closeBracketsKeymap),
    Prec.high(
      keymap.of([
        { key: 'Enter', run },
        { key: 'Mod-Enter', run },
        { key: 'Shift-Enter', run: insertNewlineAndIndent },
        { key: 'Tab', run: complete },
        { key: 'Escape', run: (view) => (view.contentDOM.blur(), true) },
      ]),
    ),
    keymap.of([...defaultKeymap, ...historyKeymap, ...lintKeymap]),
  ];
  if (o.highlighting) extensions.push(syntaxHighlighting(highlightStyle));
  const view = new EditorView({ state: EditorState.create({ doc: o.text, extensions }), parent });
  // Otherwise the linter may first run on a partially parsed expression and report false errors.
  forceParsing(view, o.text.length);
  return {
    text: () => view.state.doc.toString(),
    set(text) {
      if (text !== view.state.doc.toString()) view.dispatch({ changes: { from: 0, to: view.state.doc.length, insert: text } });
    },
    focus(at) {
      view.focus();
      if (at !== undefined) view.dispatch({ selection: { anchor: Math.min(at, view.state.doc.length) } });
    },
    close() {
      promql.destroy();
      view.destroy();
    },
  };
}
