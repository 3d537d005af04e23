// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

/** Shows YAML with syntax highlighting for keys and comments. */
export function Yaml({ text }: { text: string }) {
  return (
    <pre class="code yaml" tabIndex={0} aria-label="YAML">
      {text.split('\n').map((line, i) => {
        const m = /^(\s*(?:- )*)([\w./$-]+|"[^"]*")(:)(\s.*|)$/.exec(line);
        if (/^\s*#/.test(line)) return <span key={i} class="dim">{line + '\n'}</span>;
        if (!m) return line + '\n';
        return (
          <span key={i}>
            {m[1]}
            <span class="key">{m[2]}</span>:<span>{m[4]}</span>
            {'\n'}
          </span>
        );
      })}
    </pre>
  );
}
