// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package deny

import (
	"errors"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/grafana/regexp"
	"github.com/prometheus/prometheus/promql/parser"
)

// gap matches one unit of the layout between two tokens: white space, or a comment.
const gap = `(?:\s|#[^\r\n]*(?:[\r\n]|$))`

// queryExpression returns a regular expression that matches a query in every layout, and no other
// query. Layout is white space, comments, a comma after the last matcher, and whether the by or
// without clauses precede or follow their aggregations.
//
// Unlike a comparison of parsed queries, it does not parse a client's text before its admission, and
// it gives up at the first token that differs.
func queryExpression(query string) (string, error) {
	tokens, err := tokenize(query)
	if err != nil {
		return "", err
	}
	forms := []string{joinTokens(tokens), joinTokens(moveGroupings(tokens, true)), joinTokens(moveGroupings(tokens, false))}
	slices.Sort(forms)
	return "^" + gap + "*(?:" + strings.Join(slices.Compact(forms), "|") + ")" + gap + "*$", nil
}

var utf8Name = regexp.MustCompile(`[\pL_][\pL\pN_.]*`)

// withPlainNames replaces the dots and the letters beyond ASCII in names, byte by byte. A feature flag
// allows them, but Prometheus does not export that option of its lexer.
func withPlainNames(query string) string {
	return string(utf8Name.ReplaceAllFunc([]byte(query), func(name []byte) []byte {
		for i, c := range name {
			if c == '.' || c >= utf8.RuneSelf {
				name[i] = '_'
			}
		}
		return name
	}))
}

func tokenize(query string) ([]parser.Item, error) {
	var tokens []parser.Item
	lexer := parser.Lex(withPlainNames(query))
	for {
		var token parser.Item
		lexer.NextItem(&token)
		switch token.Typ {
		case parser.ERROR:
			return nil, errors.New(token.Val)
		case parser.EOF:
			return tokens, nil
		case parser.COMMENT:
			continue
		case parser.RIGHT_BRACE: // The lexer has seen the opening brace.
			if tokens[len(tokens)-1].Typ == parser.COMMA {
				tokens = tokens[:len(tokens)-1]
			}
		}
		token.Val = query[token.Pos:][:len(token.Val)]
		tokens = append(tokens, token)
	}
}

var word = regexp.MustCompile(`^(?:[\pL\pN_.]|:.)`)

func joinTokens(tokens []parser.Item) string {
	var b strings.Builder
	for i, token := range tokens {
		switch {
		case i == 0:
		case word.MatchString(tokens[i-1].Val) && word.MatchString(token.Val): // "a or b" is not "aorb".
			b.WriteString(gap + "+")
		case token.Typ == parser.RIGHT_BRACE:
			b.WriteString(gap + "*(?:," + gap + "*)?")
		default:
			b.WriteString(gap + "*")
		}
		b.WriteString(regexp.QuoteMeta(token.Val))
	}
	return b.String()
}

// moveGroupings returns the tokens with each by or without clause before the arguments of its
// aggregation, or after them.
func moveGroupings(tokens []parser.Item, before bool) []parser.Item {
	tokens = slices.Clone(tokens)
	isAt := func(i int, types ...parser.ItemType) bool {
		return i < len(tokens) && slices.Contains(types, tokens[i].Typ)
	}
	for i := range tokens {
		first := i + 1
		if !tokens[i].Typ.IsAggregator() || !isAt(first, parser.LEFT_PAREN, parser.BY, parser.WITHOUT) {
			continue
		}
		second := afterParentheses(tokens, first)
		misplaced := first
		if before {
			misplaced = second
		}
		if isAt(misplaced, parser.BY, parser.WITHOUT) {
			end := afterParentheses(tokens, second)
			copy(tokens[first:end], slices.Concat(tokens[second:end], tokens[first:second]))
		}
	}
	return tokens
}

// afterParentheses returns the index that follows the first pair of parentheses from start on.
func afterParentheses(tokens []parser.Item, start int) int {
	depth := 0
	for i := start; i < len(tokens); i++ {
		switch tokens[i].Typ {
		case parser.LEFT_PAREN:
			depth++
		case parser.RIGHT_PAREN:
			depth--
			if depth == 0 {
				return i + 1
			}
		}
	}
	return len(tokens)
}
