// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package expiry

import (
	"maps"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
)

// selection describes the series that a selector matches, so that selectors can be compared without
// any series. A "true" from its methods is certain, and a "false" may mean "unknown".
//
// It serves the validation of files and the leader. The state machine must keep using
// Rule.includes, because nodes of different versions have to reach the same result.
type selection map[string]labelValues

// labelValues describes the values that a selector allows for one label. "" is a missing label.
type labelValues struct {
	matchers []*labels.Matcher
	// nonEmpty is set if all the series have the label.
	nonEmpty bool
	// finite is set if values lists all the allowed values.
	finite bool
	values []string
}

func newSelection(matchers []*labels.Matcher) selection {
	s := selection{model.MetricNameLabel: {nonEmpty: true}} // Every series has a name.
	for _, m := range matchers {
		l := s[m.Name]
		l.matchers, l.nonEmpty = append(l.matchers, m), l.nonEmpty || !m.Matches("")
		if !l.finite {
			l.values, l.finite = listValues(m)
		}
		s[m.Name] = l
	}
	for name, l := range s {
		l.values = slices.DeleteFunc(l.values, func(v string) bool { return v == "" && l.nonEmpty || !matchAll(l.matchers, v) })
		s[name] = l
	}
	return s
}

// listValues returns all the values that m accepts, if they are known to be a finite set.
func listValues(m *labels.Matcher) (values []string, finite bool) {
	switch {
	case m.Type == labels.MatchEqual, m.Type == labels.MatchRegexp && m.Value == "":
		return []string{m.Value}, true
	case m.Type == labels.MatchRegexp:
		values = slices.Clone(m.SetMatches())
		return values, len(values) > 0
	case m.Type == labels.MatchNotRegexp && (m.Value == ".+" || m.Value == ".*"):
		if m.Matches("") {
			values = []string{""}
		}
		return values, true
	}
	return nil, false
}

func matchAll(matchers []*labels.Matcher, value string) bool {
	return !slices.ContainsFunc(matchers, func(m *labels.Matcher) bool { return !m.Matches(value) })
}

// acceptsAnyValue reports whether m accepts all values, except possibly "".
func acceptsAnyValue(m *labels.Matcher) bool {
	if m.Type == labels.MatchRegexp {
		return m.Value == ".+" || m.Value == ".*"
	}
	return m.Type != labels.MatchEqual && m.Value == ""
}

// implies reports whether m accepts all the allowed values.
func (l labelValues) implies(m *labels.Matcher) bool {
	if l.finite {
		return !slices.ContainsFunc(l.values, func(v string) bool { return !m.Matches(v) })
	}
	return acceptsAnyValue(m) && (l.nonEmpty || m.Matches("")) ||
		slices.ContainsFunc(l.matchers, func(own *labels.Matcher) bool { return compareMatchers(own, m) == 0 })
}

// contradiction returns the name of a label for which no value is allowed, if there is one.
func (s selection) contradiction() (name string, found bool) {
	for _, name := range slices.Sorted(maps.Keys(s)) {
		if l := s[name]; l.finite && len(l.values) == 0 {
			return name, true
		}
	}
	return "", false
}

// within reports whether r matches all series of s.
func (s selection) within(r Rule) bool { return len(s.notImplied(r)) == 0 }

// notImplied returns the matchers of r that may reject a series of s.
func (s selection) notImplied(r Rule) []*labels.Matcher {
	return slices.DeleteFunc(slices.Clone(r.Matchers), func(m *labels.Matcher) bool { return s[m.Name].implies(m) })
}

// disjoint reports whether no series matches both rules.
func disjoint(a, b Rule) bool {
	_, found := newSelection(slices.Concat(a.Matchers, b.Matchers)).contradiction()
	return found
}

// shadowing returns the indexes of rules in p that together match all series of r, or nil if it
// finds none. r must not be contradictory.
func (p Policy) shadowing(r Rule) []int {
	s := newSelection(r.Matchers)
	if i := slices.IndexFunc(p, s.within); i >= 0 {
		return []int{i}
	}
	// Several rules may each take some of the alternatives of a label.
	var indexes []int
	for i, earlier := range p {
		rest := s.notImplied(earlier)
		if len(rest) == 0 {
			return append(indexes, i)
		}
		name := rest[0].Name
		if slices.ContainsFunc(rest, func(m *labels.Matcher) bool { return m.Name != name }) {
			continue
		}
		l := s[name]
		if left := slices.DeleteFunc(l.values, func(v string) bool { return matchAll(rest, v) }); len(left) < len(l.values) {
			l.values = left
			s[name], indexes = l, append(indexes, i)
		}
	}
	return nil
}
