// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package agreement

import (
	"slices"

	"github.com/prometheus/prometheus/model/labels"
)

// externalLabels decides each label separately. External labels identify the cluster to
// Alertmanagers, remote storage and the bucket, and some differ per node by design (the Prometheus
// Operator's replica label), so the rules are stricter than for other settings:
//
//   - A label is added with the value of a majority. If every voter has it but no value has a
//     majority, it is a per-node label and gets the first voter's value.
//   - A label is changed or removed when a majority agrees and no responding voter still has the
//     current value.
func (p Poll) externalLabels(current labels.Labels, isNew bool) labels.Labels {
	next := labels.NewBuilder(current)
	for _, name := range labelNames(append([]labels.Labels{current}, p.Labels...)...) {
		votes := p.labelValues(name)
		winner, agreed := majorityValue(votes, p.majority())
		switch {
		case current.Has(name):
			if agreed && !slices.Contains(votes, current.Get(name)) {
				next.Set(name, winner)
			}
		case agreed:
			next.Set(name, winner)
		case !slices.Contains(votes, "") && (isNew || len(votes) == p.Voters):
			next.Set(name, votes[0])
		}
	}
	return next.Labels()
}

// sharedLabels returns ls without the per-node labels, in which nodes are expected to differ.
func (p Poll) sharedLabels(ls labels.Labels) labels.Labels {
	shared := labels.NewBuilder(ls)
	ls.Range(func(l labels.Label) {
		votes := p.labelValues(l.Name)
		if _, agreed := majorityValue(votes, p.majority()); !agreed && !slices.Contains(votes, "") {
			shared.Del(l.Name)
		}
	})
	return shared.Labels()
}

// labelValues returns each responding voter's value of a label, "" for a voter that lacks it.
func (p Poll) labelValues(name string) []string {
	values := make([]string, len(p.Labels))
	for i, ls := range p.Labels {
		values[i] = ls.Get(name)
	}
	return values
}

// labelNames returns the sorted union of the names.
func labelNames(sets ...labels.Labels) []string {
	var names []string
	for _, ls := range sets {
		ls.Range(func(l labels.Label) { names = append(names, l.Name) })
	}
	slices.Sort(names)
	return slices.Compact(names)
}
