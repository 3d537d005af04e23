// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package syntax wraps the PromQL parser with limits on size, nesting and regular expressions.
//
// Prometheus walks expressions recursively. A deeply nested expression of a few megabytes would use
// gigabytes of memory or overflow the stack, which a Go program cannot recover from.
package syntax

import (
	"fmt"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/deucaliondb/deucalion/internal/memory"
)

const (
	// maxDepth caps the nesting depth regardless of the memory limit. Parsing time is quadratic in
	// the depth, and is a few seconds at this depth.
	maxDepth = 50_000
	// levelBytes is the approximate stack size that the query engine needs per nesting level.
	levelBytes = 8 << 10
	// regexpExpansion is the approximate number of bytes needed to compile one byte of a regular
	// expression. Alternations of plain literals need much less.
	regexpExpansion = 512
)

// NewParser returns a parser that rejects expressions that nest too deeply or contain too long a
// regular expression. The limits depend on the memory limit of the process.
func NewParser(o parser.Options) parser.Parser {
	return limitedParser{parser.NewParser(o), int(min(maxDepth, memory.MaxExpressionStackBytes()/levelBytes)), MaxRegexpLength()}
}

// MaxRegexpLength returns the maximum length in bytes of a regular expression, other than an
// alternation of plain literals.
func MaxRegexpLength() int {
	return int(memory.MaxRegexpBytes() / regexpExpansion)
}

// CheckRegexp returns an error if the regular expression is too long to compile. See also Expansion.
func CheckRegexp(text string) error { return checkRegexp(text, MaxRegexpLength()) }

func checkRegexp(text string, limit int) error {
	if len(text) <= limit || isLiteralList(text) {
		return nil
	}
	return fmt.Errorf("a regular expression of %d bytes is too long for the memory of this node: more than %d bytes", len(text), limit)
}

func isLiteralList(pattern string) bool { return !strings.ContainsAny(pattern, `\.+*?()[]{}^$`) }

// possibleRegexp returns the content of item if it may be a regular expression, and "" otherwise.
func possibleRegexp(before parser.ItemType, item parser.Item) string {
	if item.Typ != parser.STRING || before == parser.EQL || before == parser.NEQ {
		return ""
	}
	return item.Val[1 : len(item.Val)-1]
}

// limitedParser checks the limits before it parses. It does not wrap ParseMetric and
// ParseSeriesDesc, which Prometheus uses only for rule unit tests.
type limitedParser struct {
	parser.Parser
	depth, regexp int
}

func (p limitedParser) ParseExpr(text string) (parser.Expr, error) {
	if err := p.check(text); err != nil {
		return nil, err
	}
	return p.Parser.ParseExpr(text)
}

func (p limitedParser) ParseMetricSelector(text string) ([]*labels.Matcher, error) {
	if err := p.check(text); err != nil {
		return nil, err
	}
	return p.Parser.ParseMetricSelector(text)
}

func (p limitedParser) ParseMetricSelectors(texts []string) ([][]*labels.Matcher, error) {
	for _, text := range texts {
		if err := p.check(text); err != nil {
			return nil, err
		}
	}
	return p.Parser.ParseMetricSelectors(texts)
}

// check returns an error if text exceeds the limits. Short texts need no check, because each
// nesting level takes at least one byte.
func (p limitedParser) check(text string) error {
	if len(text) <= min(p.depth, p.regexp) {
		return nil
	}
	var d depth
	lex, item := parser.Lex(text), parser.Item{}
	for lex.NextItem(&item); item.Typ != parser.EOF && item.Typ != parser.ERROR; {
		if d.add(item.Typ); d.current() > p.depth {
			return fmt.Errorf("the expression nests too deeply for the memory of this node: more than %d levels of operators and parentheses. "+
				"To avoid nesting, match the terms with one regular expression instead of joining them with \"or\"", p.depth)
		}
		before := item.Typ
		lex.NextItem(&item)
		if err := checkRegexp(possibleRegexp(before, item), p.regexp); err != nil {
			return err
		}
	}
	return CheckSize(text)
}

// depth computes an upper bound of an expression's nesting depth, token by token. Each operator
// counts as one level above everything that precedes it within the same parentheses.
type depth struct {
	open   []level
	levels int // levels of all open parentheses and their operators
}

type level struct{ operators, inner int }

func (d *depth) add(token parser.ItemType) {
	if len(d.open) == 0 {
		d.open = append(d.open, level{})
	}
	last := &d.open[len(d.open)-1]
	switch {
	case token == parser.LEFT_PAREN:
		d.open = append(d.open, level{})
		d.levels++
	case token == parser.RIGHT_PAREN && len(d.open) > 1:
		done := last.operators + last.inner + 1
		d.levels -= last.operators + 1
		d.open = d.open[:len(d.open)-1]
		outer := &d.open[len(d.open)-1]
		outer.inner = max(outer.inner, done)
	case token.IsOperator():
		last.operators++
		d.levels++
	}
}

// current returns the depth so far: the open levels plus the deepest closed group inside the
// innermost open parentheses.
func (d *depth) current() int { return d.levels + d.open[len(d.open)-1].inner }
