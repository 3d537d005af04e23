// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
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

// rampPolicy decides the shares of the nodes that have joined. The zero value is ready to use.
type rampPolicy struct{ lastStep time.Time }

// next returns protocol.ScrapeMembers.Shares for the members that follow current, in a cluster with
// the given number of series. A step waits until the node has stored the first scrapes of the
// previous one.
func (p *rampPolicy) next(current protocol.ScrapeMembers, members []string, series int64, o observation) map[string]int {
	if len(members) == 0 {
		return nil
	}
	step := max(1, int(stepSeries*fullShare*int64(len(members))/max(series, 1)))
	backlogged := map[string]bool{}
	for _, m := range o.live {
		state, _ := protocol.ScrapeStateAttr.Get(m).LastKnown()
		backlogged[m.ID] = state.Backlogged
	}
	// The targets are better off where they are only if another node has all of them in its caches.
	isWarm := func(id string) bool {
		_, isPartial := current.Shares[id]
		return slices.Contains(current.Nodes, id) && !isPartial && !backlogged[id]
	}
	if !slices.ContainsFunc(members, isWarm) {
		return nil
	}
	isDue := o.now.Sub(p.lastStep) >= stepInterval
	shares := map[string]int{}
	for _, id := range members {
		share, isPartial := current.Shares[id]
		switch {
		case !slices.Contains(current.Nodes, id):
			share, p.lastStep = step, o.now
		case !isPartial:
			continue
		case isDue && !backlogged[id]:
			share, p.lastStep = share+step, o.now
		}
		if share < fullShare {
			shares[id] = share
		}
	}
	return shares
}

// withinShare returns those of nodes whose share includes the target with the given key, or all of
// them if there is none.
func withinShare(nodes []string, shares map[string]int, key uint64) []string {
	if len(shares) == 0 {
		return nodes
	}
	within := slices.DeleteFunc(slices.Clone(nodes), func(id string) bool {
		share, isPartial := shares[id]
		return isPartial && int(key%fullShare) >= share
	})
	if len(within) == 0 {
		return nodes
	}
	return within
}
