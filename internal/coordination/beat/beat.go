// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package beat lets scrapes, rule groups and periodic writes share the fixed costs of replication: a
// request, a leadership check and a disk sync on each node cost more than a thousand samples do.
//
// A beat is a multiple of a second on the wall clock, or of a half, a quarter and so on for short
// intervals. Scrapes run on their own schedule and are committed on the next beat. Rule groups
// start on it. Timestamps do not change. If the clocks of the nodes differ, each has its own beat,
// which only costs more syncs. Clocks that differ by less than MaxGather still share them.
//
// An interval of 10 s has 2 beats per second, one of 5 s has 4, and one of 1 s has 16.
package beat

import (
	"context"
	"time"
)

const (
	maxDelay          = time.Second
	delaysPerInterval = 15
	gathersPerPeriod  = 32
	startsPerPeriod   = 2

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

// For returns the schedule of work that repeats at the given interval and is ready at the given time.
func For(ready time.Time, interval time.Duration) Schedule {
	delay, period := min(interval/delaysPerInterval, maxDelay), periodOf(interval)
	// Offsets from ready keep its monotonic reading, so a step of the clock cannot prolong a wait.
	wait := period - ready.Sub(ready.Truncate(period))
	gathered := min(wait+period/gathersPerPeriod, delay)
	return Schedule{Beat: ready.Add(wait), Gathered: ready.Add(gathered), Deadline: ready.Add(delay)}
}

// AlignStart moves the offset of a scrape to the nearer of two times between two beats. Waking the
// process costs more than a small scrape does, and the scrapes that start together share it. None
// starts on the beat, whose work would make its timestamps irregular. A single time would make the
// bursts twice as large for an exporter that serves many targets.
func AlignStart(offset, interval time.Duration) time.Duration {
	step := periodOf(interval) / startsPerPeriod
	return (offset.Truncate(step) + step/2) % interval
}

// periodOf returns the time between the beats of work that repeats at the given interval.
func periodOf(interval time.Duration) time.Duration {
	period := maxDelay
	for period > max(interval/delaysPerInterval, 0) {
		period /= 2
	}
	return period
}

type scheduleKey struct{}

// WithSchedule returns a context whose log entries are committed on the beat of s.
func WithSchedule(ctx context.Context, s Schedule) context.Context {
	return context.WithValue(ctx, scheduleKey{}, s)
}

// ScheduleOf returns the argument of WithSchedule, if there was one.
func ScheduleOf(ctx context.Context) (Schedule, bool) {
	s, ok := ctx.Value(scheduleKey{}).(Schedule)
	return s, ok
}

type offerKey struct{}

// WithOffer returns a context for a client's write that can afford to wait for the beat of s.
// Whether it does wait depends on its log entries.
func WithOffer(ctx context.Context, s Schedule) context.Context {
	return context.WithValue(ctx, offerKey{}, s)
}

// OfferOf returns the argument of WithOffer, if there was one.
func OfferOf(ctx context.Context) (Schedule, bool) {
	s, ok := ctx.Value(offerKey{}).(Schedule)
	return s, ok
}
