// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package deny

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/grafana/regexp"

	"github.com/deucaliondb/deucalion/internal/redact"
	"github.com/deucaliondb/deucalion/storage/querystats"
)

// This file examines the text that an operator has typed or pasted, before a rule is made of it.

// Evidence is what a node knows about the text of a new rule.
type Evidence struct {
	// Seen holds the whole text of the recent queries, and of those that are already denied.
	Seen []string
	// Parse returns an error unless a text is a valid query.
	Parse func(string) error
}

// Resolve returns the target for what an operator has given, or an error if its meaning is in doubt.
func (e Evidence) Resolve(t Target) (_ Target, err error) {
	switch {
	case t.Query != "":
		t.Query, err = e.resolveQuery(t.Query)
	case t.Pattern != "":
		err = e.checkPattern(t.Pattern)
	}
	return t, err
}

// resolveQuery returns the query that was pasted. The tables of the command line escape control
// characters, and all lists truncate long queries.
func (e Evidence) resolveQuery(pasted string) (string, error) {
	pasted = strings.TrimSpace(pasted)
	query, err := e.findSeen(pasted)
	if query == "" && err == nil {
		query, err = e.readUnseen(pasted)
	}
	if err == nil && redact.IsMasked(query) {
		err = errors.New("the lists have masked a secret in the query, so it would not match; " +
			"use --pattern with .* in place of the secret")
	}
	return query, err
}

// findSeen returns the known query that a list shows as pasted, or "".
func (e Evidence) findSeen(pasted string) (string, error) {
	wanted := strings.TrimSpace(unescape(pasted))
	var found []string
	for _, query := range e.Seen {
		isWhole := !querystats.IsTruncated(query)
		switch {
		case isWhole && strings.TrimSpace(query) == pasted:
			return pasted, nil
		case isWhole && strings.TrimSpace(unescape(querystats.Shorten(query))) == wanted:
			found = append(found, strings.TrimSpace(query))
		}
	}
	slices.Sort(found)
	found = slices.Compact(found)
	switch len(found) {
	case 0:
		return "", nil
	case 1:
		return found[0], nil
	}
	return "", errors.New(`several recent queries are shown as this text; pass the one that "deucalion queries top --output=json" prints`)
}

func (e Evidence) readUnseen(pasted string) (string, error) {
	if querystats.IsTruncated(pasted) {
		return "", errors.New("the query is truncated, and no node has its whole text; " +
			"copy the whole query from its source, or use --pattern or --dashboard")
	}
	query := unescapeLayout(pasted)
	err := e.Parse(query)
	if err == nil {
		return query, nil
	}
	if e.Parse(pasted) == nil { // A comment contains a backslash.
		return pasted, nil
	}
	return "", fmt.Errorf("--query needs a whole query, and --pattern matches a part of one: %w", err)
}

const (
	escapeSyntax = `\\(?:[abfnrtv]|x[[:xdigit:]]{2}|u[[:xdigit:]]{4}|U[[:xdigit:]]{8})`
	stringSyntax = `"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|` + "`[^`]*`"
)

var (
	escape = regexp.MustCompile(escapeSyntax)
	// layoutPart matches a string, an escape, or a comment with the escaped line break that ends it.
	layoutPart = regexp.MustCompile(stringSyntax + `|` + escapeSyntax + `|#.*?(?:\\[rn]|$)`)
)

// unescape replaces all that looks like an escape of a table, also if the query itself has it.
func unescape(text string) string {
	return escape.ReplaceAllStringFunc(text, func(found string) string {
		r, _, _, err := strconv.UnquoteChar(found, 0)
		if err != nil {
			return found
		}
		return string(r)
	})
}

// unescapeLayout replaces the escapes of a table outside of strings, where PromQL has none.
func unescapeLayout(text string) string {
	if strings.ContainsAny(text, "\r\n") { // No table has printed it.
		return text
	}
	return layoutPart.ReplaceAllStringFunc(text, func(found string) string {
		if found[0] == '\\' || found[0] == '#' {
			return unescape(found)
		}
		return found
	})
}

// checkPattern returns an error if a pattern is invalid, or reads as the text of a query while it
// means something else as a regular expression.
func (e Evidence) checkPattern(pattern string) error {
	const useQuery = "to refuse one query, pass it to --query"
	re, err := regexp.Compile(pattern)
	if err != nil {
		return fmt.Errorf("--pattern is a regular expression (%.200s); %s", err, useQuery)
	}
	prefix, isComplete := re.LiteralPrefix()
	isPlainText := isComplete && prefix == pattern
	isExplicit := strings.HasPrefix(pattern, "(?")
	if isPlainText || isExplicit {
		return nil
	}
	text := unescapeLayout(pattern)
	containsText := func(query string) bool { return strings.Contains(query, text) }
	var problem string
	switch {
	case e.Parse(text) == nil:
		problem = "this one is a query, whose special characters would not match as text"
	case splitsString(pattern):
		problem = "a | between quotes splits this one into halves, and each half matches other queries"
	case hasRange(pattern):
		problem = "a range such as [30d] is a character class in this one, and matches other queries"
	case isFragment(text), !matchesItself(text) && slices.ContainsFunc(e.Seen, containsText):
		problem = "this one reads as a part of a query, which it would not match as text"
	default:
		return nil
	}
	return fmt.Errorf("--pattern is a regular expression, but %s; %s. To match text, put it between \\Q and \\E. "+
		"If you mean the regular expression, put it between (?: and )", problem, useQuery)
}

var (
	quoted = regexp.MustCompile(`~?(?:` + stringSyntax + `)`)
	// literalText matches the parts of a regular expression that have no special characters.
	literalText = regexp.MustCompile(`\\Q.*?(?:\\E|$)`)
	// enclosed matches the parts of a regular expression in which a | does not split the whole.
	enclosed = regexp.MustCompile(`\\.|\(.*\)|\[.*?\]`)
	// onlyInRegexp matches the syntax that PromQL has only in strings.
	onlyInRegexp = regexp.MustCompile(`[\\|$?]|\.[*+]|^\^|\[\^|\[(?:\w-\w)+\]`)
	// rangeSelector matches the unescaped range of a selector or a subquery.
	rangeSelector = regexp.MustCompile(`(?:^|[^\\])\[(?:\d+(?:ms|[smhdwy]))+(?::\w*)?\]`)
)

func hasRange(pattern string) bool {
	return rangeSelector.MatchString(literalText.ReplaceAllString(pattern, ""))
}

// splitsString reports whether a pattern has an alternation like that in job=~"a|b".
func splitsString(pattern string) bool {
	withoutText := literalText.ReplaceAllString(pattern, "")
	return slices.ContainsFunc(quoted.FindAllString(withoutText, -1), func(s string) bool {
		return strings.Contains(enclosed.ReplaceAllString(s, ""), "|")
	})
}

// isFragment reports whether a pattern has only the syntax of PromQL, and does not match itself, like
// "by (job)" and "[30d]". The group in job="(a|b)" is not PromQL's, because that value is no regular
// expression.
func isFragment(pattern string) bool {
	if onlyInRegexp.MatchString(quoted.ReplaceAllString(pattern, "")) {
		return false
	}
	return !matchesItself(quoted.ReplaceAllStringFunc(pattern, func(s string) string {
		if s[0] == '~' {
			return s
		}
		return `""`
	}))
}

func matchesItself(pattern string) bool {
	re, err := regexp.Compile(pattern)
	return err == nil && re.FindString(pattern) == pattern
}
