// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package syntax

import (
	"fmt"
	"strings"

	"github.com/prometheus/prometheus/promql/parser"

	"github.com/deucaliondb/deucalion/internal/memory"
)

// Approximate bytes of memory that a parsed query holds.
const (
	costPerByte       = 16
	costPerRegexpByte = 128
	costPerListByte   = 40 // With costPerByte, this covers the 31 to 52 bytes that lists of names take.
	costPerToken      = 512
)

// ParseCost estimates the memory of queries before they are parsed. A limit on their length would not
// do, because the long list of values from a dashboard variable is far cheaper than other text.
type ParseCost struct{ bytes int64 }

// AddBytes adds the length of the input.
func (c *ParseCost) AddBytes(n int) { c.bytes += int64(n) * costPerByte }

// AddToken adds one element of the input. pattern is its text if it may be a regular expression.
func (c *ParseCost) AddToken(pattern string) {
	c.bytes += costPerToken
	switch {
	case isLiteralList(pattern):
	case isEscapedList(pattern):
		c.bytes += int64(len(pattern)) * costPerListByte
	default:
		c.bytes += int64(len(pattern)) * costPerRegexpByte
	}
}

// isEscapedList reports whether pattern is a list in Grafana's format, which has parentheses and
// escaped dots.
func isEscapedList(pattern string) bool {
	return !strings.ContainsAny(pattern, "+*?[{") && strings.Count(pattern, ".") == strings.Count(pattern, `\.`)
}

// Check returns an error if the input needs more memory than compiling one regular expression may.
func (c *ParseCost) Check() error {
	limit := memory.MaxRegexpBytes()
	if c.bytes <= limit {
		return nil
	}
	return fmt.Errorf("the query is too large for the memory of this node: parsing it would take more than %d MiB; split it, or raise the memory limit", limit>>20)
}

// CheckSize returns an error if the expressions or selectors are together too large to parse.
func CheckSize(texts ...string) error {
	const alwaysFits = 16 << 10
	length := 0
	for _, text := range texts {
		length += len(text)
	}
	if length <= alwaysFits {
		return nil
	}
	var cost ParseCost
	cost.AddBytes(length)
	if err := cost.Check(); err != nil {
		return err
	}
	for _, text := range texts {
		lex, item := parser.Lex(text), parser.Item{}
		for item.Typ != parser.EOF && item.Typ != parser.ERROR {
			before := item.Typ
			lex.NextItem(&item)
			cost.AddToken(possibleRegexp(before, item))
		}
	}
	return cost.Check()
}
