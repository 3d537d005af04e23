// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package syntax

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/util/strutil"

	"github.com/deucaliondb/deucalion/internal/memory"
)

// Expansion sums what the regular expressions of one request cost beyond their length: a{1000} has
// 7 bytes, and compiles to 1,000 instructions. The zero value is ready to use.
//
// The parser does not apply this limit, because it also loads the rules that a cluster has already
// accepted. Each handler that takes a regular expression from a client must therefore apply it.
type Expansion struct {
	bytes   int64
	visited int64 // See maxVisitedRunes.
	tooLong error // Set if a pattern is too long to be measured.
}

// CheckExpansion returns an error if the regular expressions in the PromQL expressions or selectors
// are together too large to compile.
func CheckExpansion(texts ...string) error {
	var e Expansion
	for _, text := range texts {
		e.AddQuery(text)
	}
	return e.Check()
}

// Bytes returns the estimated memory. It stops growing once it exceeds the limit.
func (e *Expansion) Bytes() int64 { return e.bytes }

// Check returns an error if the limit is exceeded.
func (e *Expansion) Check() error {
	limit := memory.MaxRegexpBytes()
	if e.visited > maxVisitedRunes && e.bytes <= limit {
		return fmt.Errorf("the regular expressions would take too long to compile: they have more than %d wide character classes such as [^/]",
			maxVisitedRunes/lastFoldedRune)
	}
	if e.bytes <= limit {
		return e.tooLong
	}
	return fmt.Errorf("the regular expressions are too large for the memory of this node: they would expand to more than %d MiB; "+
		"use lower repeat counts, fewer character classes or fewer groups, or raise the memory limit", limit>>20)
}

// AddMatcher adds the regular expression of a label matcher.
func (e *Expansion) AddMatcher(pattern string) { e.add(pattern, true) }

// AddPattern adds a regular expression that package regexp compiles, such as that of label_replace.
func (e *Expansion) AddPattern(pattern string) { e.add(pattern, false) }

func (e *Expansion) add(pattern string, isMatcher bool) {
	if isFlat(pattern) {
		return
	}
	if err := CheckRegexp(pattern); err != nil {
		e.tooLong = err
		return
	}
	left := memory.MaxRegexpBytes() - e.bytes
	if left >= 0 && e.visited <= maxVisitedRunes {
		bytes, visited := expansionCost(pattern, isMatcher, left)
		e.bytes += bytes
		e.visited += visited
	}
}

// AddQuery adds each string in a PromQL expression or selector that may be a regular expression. It
// does not use Prometheus's lexer, which is slower and depends on the options of the parser.
func (e *Expansion) AddQuery(text string) {
	for {
		start := strings.IndexAny(text, "#\"'`")
		if start < 0 {
			return
		}
		before := strings.TrimSpace(text[:start])
		length := tokenLength(text[start:])
		token := text[start : start+length]
		text = text[start+length:]
		if token[0] == '#' || strings.HasSuffix(before, "=") {
			continue
		}
		// A malformed string is a syntax error, which the parser reports.
		if pattern, err := strutil.Unquote(token); err == nil {
			e.add(pattern, strings.HasSuffix(before, "~"))
		}
	}
}

// tokenLength returns the length of the comment or string at the start of text.
func tokenLength(text string) int {
	opening := text[0]
	hasEscapes := opening == '"' || opening == '\''
	for i := 1; i < len(text); i++ {
		c := text[i]
		switch {
		case opening == '#' && (c == '\n' || c == '\r'), opening != '#' && c == opening:
			return i + 1
		case hasEscapes && c == '\\':
			i++
		}
	}
	return len(text)
}

// Matchers applies all limits to the label matchers of a request that does not pass through the
// parser. The zero value is ready to use.
type Matchers struct {
	cost      ParseCost
	expansion Expansion
}

// Add returns an error if a matcher exceeds a limit, alone or together with the earlier ones. It
// must be called before the matcher is compiled.
func (m *Matchers) Add(typ labels.MatchType, value string) error {
	if typ != labels.MatchRegexp && typ != labels.MatchNotRegexp {
		return nil
	}
	if err := CheckRegexp(value); err != nil {
		return err
	}
	m.cost.AddBytes(len(value))
	m.cost.AddToken(value)
	m.expansion.AddMatcher(value)
	return cmp.Or(m.cost.Check(), m.expansion.Check())
}
