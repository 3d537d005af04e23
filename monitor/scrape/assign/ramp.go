// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package assign

import (
	"slices"
	"time"
)

// A node that returns has no scrape caches, and may just have been overloaded. In a large cluster it
// therefore gets its targets back in steps.

const (
	// fullShare is the share of a node that has all of its targets.
	fullShare = 64
	// stepSeries is about how many series move in one step. A node with fewer returns at once.
	stepSeries = 100_000
	// stepInterval is the least time between two steps.
	stepInterval = 15 * time.Second
)

// ramp decides the shares of the nodes that have joined. The zero value is ready to use.
type ramp struct{ lastStep time.Time }

// next returns Set.Shares for the members that follow the committed ones. A step waits until the
// node has stored the first scrapes of the previous one.
func (p ramp) next(v LeaderView, members []string) (ramp, map[string]int) {
	// The targets are better off where they are only if another node has all of them in its caches.
	if !slices.ContainsFunc(members, v.isWarm) {
		return p, nil
	}
	step := max(1, int(stepSeries*fullShare*int64(len(members))/max(v.Series, 1)))
	isDue := v.Now.Sub(p.lastStep) >= stepInterval
	shares := map[string]int{}
	for _, node := range members {
		share, isPartial := v.Committed.Shares[node]
		switch {
		case !v.Committed.Has(node):
			share = step
			p.lastStep = v.Now
		case !isPartial:
			continue
		case isDue && !v.isBacklogged(node):
			share += step
			p.lastStep = v.Now
		}
		if share < fullShare {
			shares[node] = share
		}
	}
	return p, shares
}

// isWarm reports whether a node has all of its targets, and has stored their first scrapes.
func (v LeaderView) isWarm(node string) bool {
	_, isPartial := v.Committed.Shares[node]
	return v.Committed.Has(node) && !isPartial && !v.isBacklogged(node)
}

func (v LeaderView) isBacklogged(node string) bool {
	r, _ := v.report(node)
	return r.Backlogged
}

// withinShare returns those of nodes whose share includes the target with the given key, or all of
// them if there is none.
func withinShare(nodes []string, shares map[string]int, key uint64) []string {
	if len(shares) == 0 {
		return nodes
	}
	within := filter(nodes, func(node string) bool {
		share, isPartial := shares[node]
		return !isPartial || int(key%fullShare) < share
	})
	if len(within) == 0 {
		return nodes
	}
	return within
}
