// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package expiry

import (
	"cmp"
	"fmt"
	"slices"
)

// Reductions describes the changes from old to p that can expire samples earlier: the rules that
// were removed or shortened, and those that were added or moved so that they can take series from
// a longer retention. It includes a rule if it cannot prove that the change is harmless.
func (p Policy) Reductions(old Policy) []string {
	var changes []string
	for _, r := range old {
		// The default rule disappears when the cluster's retention time takes over its series.
		if !r.IsDefault() && p.indexOf(r) < 0 {
			changes = append(changes, fmt.Sprintf("removed %s (%s)", r.Selector(), FormatRetention(r.Retention)))
		}
	}
	if !old.HasDefault() {
		// Without a default rule in either policy, the retention time is at least as long as all rules.
		usual := Rule{Retention: Forever}
		if p.HasDefault() {
			usual = p[len(p)-1]
		}
		old = append(slices.Clip(old), usual)
	}
	for i, r := range p {
		selector, retention := cmp.Or(r.Selector(), "all other series"), FormatRetention(r.Retention)
		switch was := old.indexOf(r); {
		case was < 0:
			if takesFromLonger(r, p[:i], old) {
				changes = append(changes, fmt.Sprintf("added %s (%s)", selector, retention))
			}
		case r.Retention < old[was].Retention:
			changes = append(changes, fmt.Sprintf("shortened %s from %s to %s", selector, FormatRetention(old[was].Retention), retention))
		default:
			remaining := slices.DeleteFunc(slices.Clone(old[:was]), func(o Rule) bool { return p.indexOf(o) < 0 })
			if takesFromLonger(r, p[:i], remaining) {
				changes = append(changes, fmt.Sprintf("moved %s (%s) before a longer rule", selector, retention))
			}
		}
	}
	return changes
}

// indexOf returns the index of the rule with the same selector as r, or -1.
func (p Policy) indexOf(r Rule) int {
	return slices.IndexFunc(p, func(other Rule) bool {
		return slices.CompareFunc(other.Matchers, r.Matchers, compareMatchers) == 0
	})
}

// takesFromLonger reports whether r, placed after the earlier rules, may apply to a series that a
// rule of old kept for longer.
func takesFromLonger(r Rule, earlier, old Policy) bool {
	s := newSelection(r.Matchers)
	for _, o := range old {
		if o.Retention > r.Retention && earlier.indexOf(o) < 0 && !disjoint(r, o) {
			return true
		}
		if s.within(o) {
			break
		}
	}
	return false
}
