// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"cmp"
	"math"

	"github.com/deucaliondb/deucalion/storage"
)

// cadence is the timing of one replica's scrapes of a family.
type cadence struct {
	newest   int64  // Timestamp of its newest sample.
	distance uint32 // Time between its two newest scrapes, or 0.
	// lag is how far the family had advanced beyond newest when that sample arrived. It
	// distinguishes a replica that lags but still delivers from one that is silent.
	lag uint32
}

// lastSeen estimates the time at which the replica's newest sample arrived.
func (c *cadence) lastSeen() int64 { return c.newest + int64(c.lag) }

// advance records the first sample of a new scrape at t. newest is the newest timestamp of the
// family, and clock that of the whole state.
func (c *cadence) advance(t, newest, clock int64, every uint32) {
	// The other replicas show how late the sample is, but only up to their newest scrape. The clock
	// is more exact, but would count the lag that all replicas have in common.
	arrival := newest + int64(every)
	if c.newest != storage.NoTime {
		arrival = max(arrival, t+int64(c.lag))
	}
	c.newest, c.lag = t, clamp32(max(t, newest, min(arrival, clock))-t)
}

// learnInterval returns the family's interval, given the distance between the replica's last two
// scrapes. The median ignores a single outlier, which comes from a missed scrape or from a restart
// at another offset.
func (c *cadence) learnInterval(every, distance uint32) uint32 {
	a, b := cmp.Or(every, distance), cmp.Or(c.distance, every, distance)
	c.distance = distance
	return max(min(a, b), min(max(a, b), distance))
}

// isAligned reports whether two replicas use the same timestamps, and whether their newest scrapes
// prove that. It returns before if those scrapes say nothing.
func (c *cadence) isAligned(other *cadence, every uint32, before bool) (aligned, proven bool) {
	// A replica that restarts or lags keeps the times at which it evaluates rules.
	if d := c.newest - other.newest; d == 0 || every > 0 && d%int64(every) == 0 {
		return true, true
	}
	bothRegular := every > 0 && c.distance == every && other.distance == every
	return before && !bothRegular, false
}

// failoverTimeout returns how long a replica may be silent before it is considered dead. At very
// short intervals, that must be decided before the other replica's held samples overflow.
func failoverTimeout(every int64) int64 {
	return min(every*3/2+queueDelay, longestHold(every, minHeld))
}

// longestHold returns for how long the samples of a replica can be held.
func longestHold(every int64, capacity int) int64 { return max(every, 1000) * int64(capacity-1) }

func clamp32(ms int64) uint32 { return uint32(min(ms, math.MaxUint32)) }
