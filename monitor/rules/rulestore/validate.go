// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rulestore

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"
)

// The limits exist because every node keeps all groups in memory and writes them to each snapshot,
// and because every evaluation appends to the Raft log. Sizes refer to the stored form.
const (
	MaxGroups     = 5000
	MaxTotalBytes = 16 << 20
	MaxGroupBytes = 1 << 20
	MaxNameBytes  = 255 // Of a namespace or a group name.
	MinInterval   = time.Second
)

// maxProblems limits the invalid rules that one error lists.
const maxProblems = 10

// Validate checks g as Prometheus checks a group in a rule file, and against the limits for a
// single group. If g was parsed from YAML, the error names the lines.
func (g Group) Validate(scheme model.ValidationScheme, p parser.Parser) error {
	if err := checkName(g.Namespace); err != nil {
		return fmt.Errorf("the namespace %w", err)
	}
	if err := checkName(g.Name); err != nil {
		return g.lines.errorf("name", "the group name %w", err)
	}
	if g.Interval != 0 && time.Duration(g.Interval) < MinInterval {
		return g.lines.errorf("interval", "the interval %s is shorter than the minimum of %s", g.Interval, MinInterval)
	}
	if len(g.Rules) == 0 {
		return g.lines.errorf("rules", "the group has no rules; delete it instead")
	}
	if size := len(g.encode()); size > MaxGroupBytes {
		return g.lines.errorf("", "the group has %d bytes, and the limit is %d; split it", size, MaxGroupBytes)
	}
	var problems []error
	for i, r := range g.Rules {
		if problems = append(problems, r.validate(i+1, scheme, p)...); len(problems) >= maxProblems {
			return errors.Join(problems[:maxProblems]...)
		}
	}
	return errors.Join(problems...)
}

// CheckTemplateSizes fails if a rule's labels and annotations are too long even before expansion.
func CheckTemplateSizes(groups *rulefmt.RuleGroups, maxBytes int) error {
	for _, g := range groups.Groups {
		for _, rule := range g.Rules {
			size := 0
			for _, texts := range []map[string]string{g.Labels, rule.Labels, rule.Annotations} {
				for name, text := range texts {
					size += len(name) + len(text)
				}
			}
			if size > maxBytes {
				return fmt.Errorf("labels and annotations of rule %q in group %q are too long: more than %d bytes",
					rule.Record+rule.Alert, g.Name, maxBytes)
			}
		}
	}
	return nil
}

func checkName(name string) error {
	switch {
	case name == "":
		return errors.New("is empty")
	case len(name) > MaxNameBytes:
		return fmt.Errorf("has %d bytes, and the limit is %d", len(name), MaxNameBytes)
	case !utf8.ValidString(name):
		return fmt.Errorf("%q is not valid UTF-8", name)
	case strings.ContainsFunc(name, unicode.IsControl):
		return fmt.Errorf("%q contains a control character", name)
	}
	return nil
}

// fieldOfProblem maps the start of an error of rulefmt, which does not expose its position, to the
// field that the error is about. Other errors get the first line of the rule.
var fieldOfProblem = map[string]string{
	"could not parse expression": "expr",
	"invalid label":              "labels",
	"label ":                     "labels",
	"invalid annotation":         "annotations",
	"annotation ":                "annotations",
}

// validate returns the problems of the n-th rule of a group.
func (r Rule) validate(n int, scheme model.ValidationScheme, p parser.Parser) (problems []error) {
	rule := r.prometheus()
	for _, wrapped := range rule.Validate(rulefmt.RuleNode{}, scheme, p) {
		err, field := wrapped.Unwrap(), ""
		for prefix, name := range fieldOfProblem {
			if strings.HasPrefix(err.Error(), prefix) {
				field = name
			}
		}
		problems = append(problems, r.lines.errorf(field, "rule %d (%.100q): %.500s", n, cmp.Or(r.Alert, r.Record), err))
	}
	// rulefmt checks labels in map order.
	slices.SortFunc(problems, func(a, b error) int { return cmp.Compare(a.Error(), b.Error()) })
	return problems
}

// lines maps the fields of a YAML mapping to their line numbers, and "" to its first line. It is
// nil for a value that was not parsed from YAML.
type lines map[string]int

// errorf returns an error that starts with the line of field, if that is known.
func (l lines) errorf(field, format string, args ...any) error {
	err := fmt.Errorf(format, args...)
	if line := cmp.Or(l[field], l[""]); line > 0 {
		return fmt.Errorf("line %d: %w", line, err)
	}
	return err
}
