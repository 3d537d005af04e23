// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/tally"
)

// externalLabels decides each label separately. External labels identify the cluster to
// Alertmanagers, remote storage and the bucket, and some differ per node by design (the Prometheus
// Operator's replica label). A label is added, changed or removed when a majority agrees. If every voter
// has a new label but no value has a majority, it is a per-node label and gets the first voter's value.
func (p Poll) externalLabels(current labels.Labels, isNew bool) labels.Labels {
	next, votes := labels.NewBuilder(current), p.LabelVotes
	if votes == nil {
		votes = p.Labels
	}
	for _, name := range labelNames(append([]labels.Labels{current}, p.Labels...)...) {
		t := p.labelValues(votes, name)
		winner, agreed := tally.MajorityOf(t)
		switch {
		case current.Has(name) && p.isPerNode(name): // Heirs would follow one node's own value.
		case agreed:
			next.Set(name, winner)
		case !current.Has(name) && !slices.Contains(t.Votes, "") && (isNew || len(t.Votes) == p.Voters):
			next.Set(name, t.Votes[0])
		}
	}
	return next.Labels()
}

// sharedLabels returns ls without the per-node labels, in which nodes are expected to differ.
func (p Poll) sharedLabels(ls labels.Labels) labels.Labels {
	shared := labels.NewBuilder(ls)
	ls.Range(func(l labels.Label) {
		if p.isPerNode(l.Name) {
			shared.Del(l.Name)
		}
	})
	return shared.Labels()
}

// isPerNode reports whether every responding voter has a label, and no value has a majority.
func (p Poll) isPerNode(name string) bool {
	t := p.labelValues(p.Labels, name)
	_, agreed := tally.MajorityOf(t)
	return !agreed && !slices.Contains(t.Votes, "")
}

// labelValues returns each responding voter's value of a label, "" for a voter that lacks it.
func (p Poll) labelValues(sets []labels.Labels, name string) tally.Tally[string] {
	values := make([]string, len(sets))
	for i, ls := range sets {
		values[i] = ls.Get(name)
	}
	return tally.Tally[string]{Voters: p.Voters, Votes: values}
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
