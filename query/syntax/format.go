// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package syntax

import (
	"fmt"
	"strings"

	"github.com/prometheus/prometheus/promql/parser"
)

const (
	// maxLineLength is the length above which Prometheus splits an expression.
	maxLineLength = 100
	// maxIndentBytes limits the indentation, which is quadratic in the depth of an expression. It is
	// enough for 2,800 terms that are joined with "or".
	maxIndentBytes = 16 << 20
)

// Format returns the same text as expr.Pretty(0). That takes cubic time in the depth, because it
// prints each subexpression to learn its length.
func Format(expr parser.Expr) (string, error) {
	f := formatter{long: map[parser.Node]bool{}}
	f.findLong(expr)
	f.format(expr, 0)
	if f.indentBytes > maxIndentBytes {
		return "", fmt.Errorf("the expression nests too deeply to be formatted: its indentation would exceed the limit of %d MiB", maxIndentBytes>>20)
	}
	return f.out.String(), nil
}

type formatter struct {
	long        map[parser.Node]bool // The subexpressions that do not fit on a line.
	out         strings.Builder
	indentBytes int
	afterSign   bool // Whether the last output is a unary operator, which no indentation follows.
}

// findLong fills f.long, and reports whether node is long. It prints only nodes with short children.
func (f *formatter) findLong(node parser.Node) bool {
	long := false
	for child := range parser.ChildrenIter(node) {
		long = f.findLong(child) || long
	}
	if long || len(node.String()) > maxLineLength {
		f.long[node] = true
	}
	return f.long[node]
}

func (f *formatter) format(expr parser.Expr, level int) {
	switch e := expr.(type) {
	case *parser.UnaryExpr:
		f.write(level, e.Op.String())
		f.afterSign = true
		f.format(e.Expr, level)
		return
	case *parser.SubqueryExpr:
		if !f.long[e] {
			f.write(0, e.String()) // Prometheus does not indent it.
			return
		}
		f.format(e.Expr, level)
		outer := *e
		outer.Expr = &parser.NumberLiteral{}
		f.write(0, strings.TrimPrefix(outer.String(), outer.Expr.String()))
		return
	}
	if !f.long[expr] {
		f.write(level, expr.String())
		return
	}
	switch e := expr.(type) {
	case *parser.BinaryExpr:
		f.format(e.LHS, level+1)
		f.out.WriteByte('\n')
		f.write(level, e.ShortString()+"\n")
		f.format(e.RHS, level+1)
	case *parser.AggregateExpr:
		if e.Op.IsAggregatorWithParam() {
			f.formatList(level, e.ShortString(), e.Param, e.Expr)
		} else {
			f.formatList(level, e.ShortString(), e.Expr)
		}
	case *parser.Call:
		f.formatList(level, e.Func.Name, e.Args...)
	case *parser.ParenExpr:
		f.formatList(level, "", e.Expr)
	default:
		f.write(level, expr.String())
	}
}

// formatList writes name, and the arguments in parentheses.
func (f *formatter) formatList(level int, name string, args ...parser.Expr) {
	f.write(level, name+"(\n")
	for i, arg := range args {
		if i > 0 {
			f.out.WriteString(",\n")
		}
		f.format(arg, level+1)
	}
	f.out.WriteByte('\n')
	f.write(level, ")")
}

// write writes indented text. Beyond the limit, it only counts the indentation.
func (f *formatter) write(level int, text string) {
	if f.afterSign {
		level, f.afterSign = 0, false
	}
	f.indentBytes += 2 * level
	if f.indentBytes <= maxIndentBytes {
		f.out.WriteString(strings.Repeat("  ", level))
		f.out.WriteString(text)
	}
}
