// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package capacity

import (
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
)

// The series can outgrow a node while it is away. Its capacity would then reject the new series of
// all jobs without saving the node, which must hold the existing series anyway. So the cluster
// ignores it, as it did during the absence. A node that the series have only filled keeps its
// protection, because ignoring it would let the job that has filled it grow further.

// tableSize is the size of all series.
type tableSize struct{ series, labelBytes int64 }

// fillLevel returns size as a fraction of the capacity c.
func fillLevel(c protocol.NodeCapacity, size tableSize) float64 {
	var l fsm.SeriesLimit
	lowerLimit(&l, c, "")
	fraction := func(used, limit int64) float64 { return float64(used) / orInf(limit) }
	bytes := fsm.NominalBytes(size.series, size.labelBytes)
	return max(fraction(size.series, l.Series), fraction(bytes, l.Bytes))
}

func isOutgrown(c protocol.NodeCapacity, size tableSize) bool {
	blocksAllJobs := c.Short || fillLevel(c, size) >= 1+fsm.SeriesReserve
	return c.Outgrown || c.Returning && blocksAllJobs
}

// nextCapacity returns the value that this node publishes after c, given its measured capacity.
func nextCapacity(c, measured protocol.NodeCapacity, size tableSize, isBehind bool) protocol.NodeCapacity {
	next := measured
	next.Returning, next.Outgrown = c.Returning, c.Outgrown
	next.Outgrown = isOutgrown(next, size) && fillLevel(next, size) >= 1
	next.Returning = isBehind
	return next
}

// ignoredMembers returns the outgrown ones among the members that are up. It returns none if the
// others are no majority of all members, because the cluster cannot afford to lose them then.
func ignoredMembers(up map[string]memberCapacity, members int, size tableSize) (ids []string) {
	for id, m := range up {
		if isOutgrown(m.NodeCapacity, size) {
			ids = append(ids, id)
		}
	}
	if len(up)-len(ids) < peers.Majority(members) {
		return nil
	}
	return ids
}

// checkHealth is the health.Check for health.SeriesCapacity.
func (lim *limiter) checkHealth() health.Result {
	if !lim.ignored.Load() {
		return health.OK()
	}
	return health.Degradedf("the series have outgrown its capacity of about %d, so it no longer limits them and may run out of memory; "+
		"give it more memory, or raise its --storage.max-series", lim.local.get().Series)
}
