// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package targets

import (
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"
	v1 "github.com/prometheus/prometheus/web/api/v1"
)

// formerMarker is the response data that separates a node's current targets from its former ones.
var formerMarker = map[string]bool{"former": true}

// formerTargets returns the targets in recent that current lacks. It modifies recent.
func formerTargets(current *targetBatch, recent map[string][]*scrape.Target) *targetBatch {
	former := newBatch(current)
	for pool, targets := range recent {
		isCurrent := make(map[*scrape.Target]bool, len(current.active[pool]))
		for _, t := range current.active[pool] {
			isCurrent[t] = true
		}
		targets = slices.DeleteFunc(targets, func(t *scrape.Target) bool { return isCurrent[t] })
		if len(targets) > 0 {
			former.active[pool] = targets
		}
	}
	return former
}

// state is what a node needs to know of a target in order to count it only once.
type state struct {
	ID         uint64              `json:"id"` // The same on all nodes.
	LastScrape int64               `json:"at"` // In Unix milliseconds.
	Health     scrape.TargetHealth `json:"health"`
}

// targetStates returns the response data with the states of the active targets in the pools that f
// selects.
func targetStates(source v1.TargetRetriever, f targetFilter) any {
	states, digest := map[string][]state{}, xxhash.New()
	write := func(s string) { _, _ = digest.WriteString(s); _, _ = digest.WriteString("\xff") } // Cannot fail.
	for pool, targets := range source.TargetsActive() {
		if !f.active || !f.hasPool(pool) {
			continue
		}
		for _, t := range targets {
			digest.Reset()
			write(t.URL().String())
			t.LabelsRange(func(l labels.Label) { write(l.Name); write(l.Value) })
			states[pool] = append(states[pool], state{digest.Sum64(), t.LastScrape().UnixMilli(), t.Health()})
		}
	}
	return map[string]any{"states": states}
}

// listedState returns the state of a target in a list, given the text of its fields.
func listedState(url, labels, lastScrape, health []byte) state {
	at, _ := time.Parse(time.RFC3339Nano, string(lastScrape)) // Prometheus has encoded it.
	return state{xxhash.Sum64(url) ^ xxhash.Sum64(labels), at.UnixMilli(), scrape.TargetHealth(health)}
}

// origin is the list of a node's current targets, or that of its former ones.
type origin struct {
	node   *targetList
	former bool
}

// withoutRepeats keeps each target only from the origin with its latest scrape. One origin may have
// several targets with the same ID, which differ only in internal labels.
func withoutRepeats(targets []*activeTarget) []*activeTarget {
	latest := make(map[uint64]*activeTarget, len(targets))
	for _, t := range targets {
		other := latest[t.ID]
		if other == nil || t.supersedes(other) {
			latest[t.ID] = t
		}
	}
	return slices.DeleteFunc(targets, func(t *activeTarget) bool { return t.from != latest[t.ID].from })
}

// supersedes also prefers the new owner of a target once it has copied the result of the last scrape.
func (t *activeTarget) supersedes(other *activeTarget) bool {
	if t.LastScrape != other.LastScrape {
		return t.LastScrape > other.LastScrape
	}
	return other.from.former && !t.from.former
}
