// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package redact

import (
	"bytes"
	"strings"
)

// TargetList returns the same text as Targets, but is much faster for long lists, because it runs
// the regular expressions only where a secret can be. It may return text itself.
func TargetList(text []byte) []byte {
	names := nameCache{}
	if names.hasSecretLabel(text) {
		return Targets(text)
	}
	if bytes.IndexByte(text, '@') < 0 && bytes.IndexByte(text, '?') < 0 {
		return text
	}
	var out []byte
	copied := 0
	for end := 0; ; {
		distance := bytes.Index(text[end:], []byte("://"))
		if distance < 0 {
			break
		}
		// No pattern of URLs matches across a quote.
		start := bytes.LastIndexByte(text[:end+distance], '"') + 1
		quoted, _, _ := bytes.Cut(text[start:], []byte(`"`))
		end = start + len(quoted)
		if names.mayHoldSecret(string(quoted)) {
			out = append(append(out, text[copied:start]...), URLs(quoted)...)
			copied = end
		}
	}
	if out == nil {
		return text
	}
	return append(out, text[copied:]...)
}

// nameCache remembers which parameter names are secret, because all targets of a job share them.
type nameCache map[string]bool

func (c nameCache) isSecret(name string) bool {
	secret, known := c[name]
	if !known {
		secret = secretName.MatchString(name)
		c[name] = secret
	}
	return secret
}

// hasSecretLabel reports whether text has a label that sets a secret parameter.
func (c nameCache) hasSecretLabel(text []byte) bool {
	for {
		_, rest, found := bytes.Cut(text, []byte(`"__param_`))
		if !found {
			return false
		}
		name, _, _ := bytes.Cut(rest, []byte(`"`))
		if c.isSecret(string(name)) {
			return true
		}
		text = rest
	}
}

// mayHoldSecret returns false only if URLs would not change text.
func (c nameCache) mayHoldSecret(text string) bool {
	if strings.Contains(text, "@") {
		return true
	}
	_, query, _ := strings.Cut(text, "?")
	for _, nested := range []string{"?", "%3F", "%3f", "%40"} { // See isSecretURL.
		if strings.Contains(query, nested) {
			return true
		}
	}
	for pair := range strings.SplitSeq(strings.ReplaceAll(query, `\u0026`, "&"), "&") {
		name, _, hasValue := strings.Cut(pair, "=")
		if hasValue && c.isSecret(name) {
			return true
		}
	}
	return false
}
