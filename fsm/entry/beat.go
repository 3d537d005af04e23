// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

// The code in beat*.go lets scrapes, rule groups and periodic writes share the fixed costs of
// replication: a request, a leadership check and a disk sync on each node cost more than a thousand
// samples do.
//
// A beat is a multiple of a second on the wall clock, or of a half, a quarter and so on for short
// intervals. Scrapes run on their own schedule and are committed on the next beat. Rule groups
// start on it. Timestamps do not change. If the clocks of the nodes differ, each has its own beat,
// which only costs more syncs. Clocks that differ by less than MaxGather still share them.
//
// Scrapes must not start on a beat or any other grid, although they would share a wakeup: an exporter
// that serves many targets would get their requests at once, and refuse or delay some of them.
//
// An interval of 10 s has 2 beats per second, one of 5 s has 4, and one of 1 s has 16.

import "time"

const (
	maxDelay          = time.Second
	delaysPerInterval = 15
	gathersPerPeriod  = 32

	// MaxGather is the longest time after a beat for which the leader waits for the scrapes of the
	// other nodes.
	MaxGather = maxDelay / gathersPerPeriod
)

// Schedule holds the times for one scrape or evaluation, in ascending order.
type Schedule struct {
	Beat     time.Time
	Gathered time.Time // When the leader commits the scrapes of the beat.
	Deadline time.Time // When the work has been delayed for as long as it may be.
}

// ScheduleFor returns the schedule of work that repeats at the given interval and is ready at the
// given time.
func ScheduleFor(ready time.Time, interval time.Duration) Schedule {
	delay := min(interval/delaysPerInterval, maxDelay)
	period := maxDelay
	for period > max(delay, 0) {
		period /= 2
	}
	// Offsets from ready keep its monotonic reading, so a step of the clock cannot prolong a wait.
	wait := period - ready.Sub(ready.Truncate(period))
	gathered := min(wait+period/gathersPerPeriod, delay)
	return Schedule{Beat: ready.Add(wait), Gathered: ready.Add(gathered), Deadline: ready.Add(delay)}
}
