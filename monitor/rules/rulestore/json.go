// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rulestore

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// This file converts JSON to YAML nodes, so that both formats share the decoding and its line
// numbers. The YAML library cannot read all JSON: it rejects surrogate pairs, "\/", long keys and
// some unescaped characters, and it treats U+0085 in a string as a line break.

// isJSON reports whether text is valid JSON. json.Valid alone accepts invalid UTF-8.
func isJSON(text []byte) bool { return json.Valid(text) && utf8.Valid(text) }

// parseJSON is parseDocument for a text that isJSON accepts.
func parseJSON(text []byte, maxBytes int) (*yaml.Node, error) {
	r := jsonReader{decoder: json.NewDecoder(bytes.NewReader(text)), text: text, line: 1}
	r.decoder.UseNumber()
	root, err := r.value()
	if err != nil || root.Tag == "!!null" {
		return nil, err
	}
	if err := checkLimits(root, maxBytes); err != nil {
		return nil, err
	}
	return root, nil
}

type jsonReader struct {
	decoder *json.Decoder
	text    []byte
	offset  int64 // The end of the last token. The decoder's own offset also advances in More.
	line    int   // Of the last token.
}

// token returns the next token, and its source text including the separators before it.
func (r *jsonReader) token() (json.Token, []byte, error) {
	token, err := r.decoder.Token()
	source := r.text[r.offset:r.decoder.InputOffset()]
	r.offset = r.decoder.InputOffset()
	r.line += bytes.Count(source, []byte("\n"))
	return token, source, err
}

// value reads the next value or key. json.Valid has limited the depth of the recursion.
func (r *jsonReader) value() (*yaml.Node, error) {
	token, source, err := r.token()
	if err != nil {
		return nil, err
	}
	n := &yaml.Node{Kind: yaml.ScalarNode, Line: r.line}
	switch token := token.(type) {
	case nil:
		n.Tag, n.Value = "!!null", "null"
	case string:
		// The decoder has replaced an unpaired surrogate with U+FFFD, which would alter the rule.
		if strings.ContainsRune(token, utf8.RuneError) && hasUnpairedSurrogate(source) {
			return nil, fmt.Errorf(`line %d: a string has a \u escape that is only half of a surrogate pair`, n.Line)
		}
		n.Tag, n.Style, n.Value = "!!str", yaml.DoubleQuotedStyle, token
	case json.Delim:
		n.Kind, n.Tag = yaml.SequenceNode, "!!seq"
		if token == '{' {
			n.Kind, n.Tag = yaml.MappingNode, "!!map"
		}
		for r.decoder.More() {
			child, err := r.value()
			if err != nil {
				return nil, err
			}
			n.Content = append(n.Content, child)
		}
		_, _, err = r.token() // The closing delimiter.
	default: // A number or a Boolean, which YAML spells the same way.
		n.Value = fmt.Sprint(token)
	}
	return n, err
}

// hasUnpairedSurrogate reports whether the source of a valid JSON string escapes a UTF-16 surrogate
// without its other half.
func hasUnpairedSurrogate(source []byte) bool {
	for i := 0; i < len(source); i++ {
		if source[i] != '\\' {
			continue
		}
		switch first := escapedUnit(source[i:]); {
		case !utf16.IsSurrogate(first):
			i++ // The escaped character may be a backslash.
		case utf16.DecodeRune(first, escapedUnit(source[i+unitEscapeLen:])) == utf8.RuneError:
			return true
		default:
			i += 2*unitEscapeLen - 1
		}
	}
	return false
}

const unitEscapeLen = len(`\u0000`)

// escapedUnit returns the value of the \u escape at the start of source, or 0 if there is none.
func escapedUnit(source []byte) rune {
	if !bytes.HasPrefix(source, []byte(`\u`)) {
		return 0
	}
	unit, _ := strconv.ParseUint(string(source[2:unitEscapeLen]), 16, 16) // The syntax has been checked.
	return rune(unit)
}
