// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package httpapi

import (
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
)

// UnstoredLabels are the labels that clients see or send, but that the stored series lack.
type UnstoredLabels struct {
	External labels.Labels
	Replica  []string
}

// Warnings returns a warning for each external or replica label in a selector. The
// stored series lack these labels, so a negative matcher on one of them selects every series.
func (u UnstoredLabels) Warnings(selector string, matchers []*labels.Matcher) (warnings []string) {
	for _, m := range matchers {
		var label string
		switch {
		case slices.Contains(u.Replica, m.Name):
			label = fmt.Sprintf("HA replica label %q, which is removed before series are stored (--web.remote-write-receiver.replica-label)", m.Name)
		case u.External.Has(m.Name):
			label = fmt.Sprintf("external label %q, which is not added to the stored series", m.Name)
		default:
			continue
		}
		effect := "no"
		if m.Matches("") {
			effect = "every"
		}
		warnings = append(warnings, fmt.Sprintf("%s uses the %s, so %s matches %s series without that label", selector, label, m, effect))
	}
	return warnings
}

// Misleading returns the names of the replica labels among the matchers, and of the external
// labels whose matcher would have the opposite result if the stored series had the label.
func (u UnstoredLabels) Misleading(matchers []*labels.Matcher) (names []string) {
	for _, m := range matchers {
		reversed := m.Matches("") != m.Matches(u.External.Get(m.Name))
		if reversed || slices.Contains(u.Replica, m.Name) {
			names = append(names, m.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
