// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package deny

import (
	"encoding/json"
	"strings"

	"github.com/grafana/regexp"
	"github.com/prometheus/prometheus/promql/parser"
)

// This file holds the stored form of a rule, which 0.9.0 reads and writes too.
//
// That release knows no Query, and applies a pattern both as a regular expression and as text. So a
// record repeats the expression of its rule in the field "pattern", in a form that has only the first
// reading. All nodes then refuse the same queries during an upgrade and after a downgrade, without a
// new log format level.

// record is a stored rule.
type record struct {
	Rule
	// OldPattern hides Rule.Pattern. It is the rule's target if neither Regexp nor Query is set.
	OldPattern string `json:"pattern"`
	// Regexp is Rule.Pattern.
	Regexp string `json:"regexp,omitempty"`
}

func encodeRule(rule Rule) ([]byte, error) {
	expression, err := rule.Expression()
	if err != nil {
		return nil, err
	}
	r := record{Rule: rule, Regexp: rule.Pattern}
	if expression != "" {
		// The empty group is no PromQL, and its random name is not part of any query's text.
		r.OldPattern = "(?P<rule_" + rule.ID + ">)" + expression
	}
	return json.Marshal(r)
}

func decodeRule(data []byte) (Rule, error) {
	var r record
	if err := json.Unmarshal(data, &r); err != nil {
		return Rule{}, err
	}
	if r.Regexp == "" && r.Query == "" && r.OldPattern != "" {
		r.Pattern = r.OldPattern
		r.migrated = oldExpression(r.OldPattern)
	} else {
		r.Pattern = r.Regexp
	}
	return r.Rule, nil
}

var anyQuery = parser.NewParser(parser.Options{
	EnableExperimentalFunctions: true, EnableBinopFillModifiers: true, EnableUnquotedUTF8Names: true,
})

// oldExpression returns the regular expression with the effect that a pattern has in 0.9.0.
func oldExpression(pattern string) string {
	literal := regexp.QuoteMeta(pattern)
	_, notPromQL := anyQuery.ParseExpr(pattern)
	_, notRegexp := regexp.Compile(pattern)
	onlyText := notPromQL == nil && (notRegexp != nil || strings.Contains(pattern, "|"))
	if onlyText {
		return literal
	}
	return literal + "|" + pattern
}
