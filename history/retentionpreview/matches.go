// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retentionpreview

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/expiry"
	"github.com/deucaliondb/deucalion/storage/querier"
)

// maxCheckedValues limits the alternatives of a regular expression that are checked for typos. A
// longer list is usually generated, or the expansion of a character class.
const maxCheckedValues = 8

// matches compares the selectors of a policy with the stored series. A typo in a selector is valid,
// and may lose data only months later.
type matches struct {
	policy expiry.Policy
	// selected covers the series of all rules but the default.
	selected storage.Deletion
	series   []distinct
	// unseen holds the labels in the selectors that no source has had so far. An empty value stands
	// for any value.
	unseen map[labels.Label]bool
}

func newMatches(p expiry.Policy) *matches {
	m := &matches{policy: p, series: make([]distinct, len(p)), unseen: map[labels.Label]bool{}}
	for _, r := range p {
		if !r.IsDefault() {
			m.selected.Selectors = append(m.selected.Selectors, r.Matchers)
		}
		for _, x := range r.Matchers {
			for _, value := range append(namedValues(x), "") {
				m.unseen[labels.Label{Name: x.Name, Value: value}] = true
			}
		}
	}
	return m
}

// namedValues returns the label values that a matcher spells out.
func namedValues(m *labels.Matcher) []string {
	if m.Type == labels.MatchEqual || m.Type == labels.MatchNotEqual {
		return []string{m.Value}
	}
	if values := m.SetMatches(); len(values) <= maxCheckedValues {
		return slices.Sorted(slices.Values(values))
	}
	return nil
}

func (m *matches) add(ctx context.Context, s *querier.Source) error {
	for l := range m.unseen {
		x := labels.MustNewMatcher(labels.MatchEqual, l.Name, l.Value)
		if l.Value == "" {
			x = labels.MustNewMatcher(labels.MatchNotEqual, l.Name, "")
		}
		found, err := storage.AnyApplies(ctx, []storage.Deletion{{Selectors: [][]*labels.Matcher{{x}}}}, s.Index)
		if err != nil {
			return err
		}
		if found {
			delete(m.unseen, l)
		}
	}
	return eachSeries(ctx, s, []storage.Deletion{m.selected}, func(x series) error {
		m.series[m.policy.Find(x.labels)].add(x.labels.Hash())
		return nil
	})
}

// warnings returns one warning for each rule that probably has a typo.
func (m *matches) warnings() (out []string) {
	for i, r := range m.policy {
		var problems []string
		if !r.IsDefault() && m.series[i].count() == 0 {
			problems = append(problems, "the rule matches no series")
			if i > 0 {
				problems[0] += " that an earlier rule does not take"
			}
		}
		for _, x := range r.Matchers {
			problems = append(problems, m.unseenIn(x)...)
		}
		if len(problems) > 0 {
			out = append(out, r.Selector()+": "+strings.Join(problems, "; "))
		}
	}
	return out
}

func (m *matches) unseenIn(x *labels.Matcher) (problems []string) {
	if m.unseen[labels.Label{Name: x.Name}] {
		problem := fmt.Sprintf("no series has the label %q", x.Name)
		if x.Matches("") {
			problem += fmt.Sprintf(", so %s matches every series", x)
		}
		return []string{problem}
	}
	for _, value := range namedValues(x) {
		if m.unseen[labels.Label{Name: x.Name, Value: value}] {
			problems = append(problems, "no series has "+labels.MustNewMatcher(labels.MatchEqual, x.Name, value).String())
		}
	}
	return problems
}
