// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package syntax reads PromQL that this process can bear. Prometheus's packages walk an expression by recursion: a text of megabytes that
// nests as deeply as it is long would take gigabytes, or overflow the stack, from which no program recovers.
package syntax

import (
	"fmt"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/deucaliondb/deucalion/internal/util/memory"
)

const (
	// maxDepth bounds the nesting on large machines. The time of the parser grows with its square: some seconds for this.
	maxDepth = 50_000
	// levelBytes is what a level takes of the stack of the query engine, about.
	levelBytes = 8 << 10
	// maxRegexp bounds regular expressions on large machines, but for alternatives without special characters, which take little.
	maxRegexp = 2 << 20
	// regexpTimes is how many bytes one of a regular expression takes while it is compiled, about.
	regexpTimes = 512
)

// NewParser returns a parser that refuses what nests too deeply.
func NewParser(o parser.Options) parser.Parser {
	return bounded{parser.NewParser(o), int(memory.Share(1./8, maxDepth*levelBytes) / levelBytes), LongestRegexp()}
}

// LongestRegexp is how many bytes a regular expression may have that is more than a list of words.
func LongestRegexp() int { return int(memory.Share(1./4, maxRegexp*regexpTimes) / regexpTimes) }

// CheckRegexp fails if it would take too much memory to compile a regular expression.
func CheckRegexp(text string) error { return checkRegexp(text, LongestRegexp()) }

func checkRegexp(text string, most int) error {
	if len(text) <= most || !strings.ContainsAny(text, `\.+*?()[]{}^$`) {
		return nil
	}
	return fmt.Errorf("a regular expression of %d bytes is too long for the memory of this node: more than %d bytes", len(text), most)
}

// bounded leaves out ParseMetric and ParseSeriesDesc, which Prometheus has for unit tests of rules alone.
type bounded struct {
	parser.Parser
	depth, regexp int
}

func (p bounded) ParseExpr(text string) (parser.Expr, error) {
	if err := p.check(text); err != nil {
		return nil, err
	}
	return p.Parser.ParseExpr(text)
}

func (p bounded) ParseMetricSelector(text string) ([]*labels.Matcher, error) {
	if err := p.check(text); err != nil {
		return nil, err
	}
	return p.Parser.ParseMetricSelector(text)
}

func (p bounded) ParseMetricSelectors(texts []string) ([][]*labels.Matcher, error) {
	for _, text := range texts {
		if err := p.check(text); err != nil {
			return nil, err
		}
	}
	return p.Parser.ParseMetricSelectors(texts)
}

// check looks at long texts only: no level takes less than a byte.
func (p bounded) check(text string) error {
	if len(text) <= min(p.depth, p.regexp) {
		return nil
	}
	var d depth
	lex, item := parser.Lex(text), parser.Item{}
	for lex.NextItem(&item); item.Typ != parser.EOF && item.Typ != parser.ERROR; {
		if d.add(item.Typ); d.now() > p.depth {
			return fmt.Errorf("the expression nests too deeply for the memory of this node: more than %d levels of operators and parentheses. "+
				"Joining terms with a regular expression instead of \"or\" takes none", p.depth)
		}
		before := item.Typ
		lex.NextItem(&item)
		if item.Typ == parser.STRING && before != parser.EQL && before != parser.NEQ {
			if err := checkRegexp(item.Val[1:len(item.Val)-1], p.regexp); err != nil {
				return err
			}
		}
	}
	return nil
}

// depth counts how deeply an expression nests at most, from one token to the next. An operator is a level above all that stands before it
// between the same parentheses.
type depth struct {
	open   []level
	levels int // of all that is open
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

// now is the depth up to here: that of the open parentheses, or of what has been closed in the last ones.
func (d *depth) now() int { return d.levels + d.open[len(d.open)-1].inner }
