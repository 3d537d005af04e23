// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package syntax

import (
	"strconv"
	"strings"
)

// AddTemplate adds the strings in a rule's template that may be a regular expression or a query. It
// cannot see the strings that the template computes.
func (e *Expansion) AddTemplate(text string) {
	takesPattern := strings.Contains(text, "match") || strings.Contains(text, "reReplaceAll")
	takesQuery := strings.Contains(text, "query")
	for takesPattern || takesQuery {
		var found bool
		if _, text, found = strings.Cut(text, "{{"); !found {
			return
		}
		var literals []string
		literals, text = cutAction(text)
		for _, literal := range literals {
			if takesQuery {
				e.AddQuery(literal)
			}
			if takesPattern { // No parser checks its length.
				e.bytes += int64(len(literal)) * costPerRegexpByte
				e.AddPattern(literal)
			}
		}
	}
}

// cutAction returns the strings in the template action at the start of text, and the text after it.
func cutAction(text string) (literals []string, rest string) {
	for text != "" && !strings.HasPrefix(text, "}}") {
		switch {
		case strings.HasPrefix(text, "/*"):
			_, text, _ = strings.Cut(text[len("/*"):], "*/")
		case strings.ContainsAny(text[:1], "\"'`"):
			length := tokenLength(text)
			literal, _ := strconv.Unquote(text[:length]) // The template's parser reports an error.
			literals, text = append(literals, literal), text[length:]
		default:
			text = text[1:]
		}
	}
	return literals, text
}
