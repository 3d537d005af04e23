// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"cmp"
	"slices"

	"github.com/deucaliondb/deucalion/storage"
)

const (
	// lookback is the default lookback of PromQL, and so the longest useful scrape interval. It is
	// assumed while the interval of a family is not known.
	lookback = 5 * 60_000
	// queueDelay is how long a healthy sender may take to deliver a sample. It is twice the default
	// batch_send_deadline of Prometheus.
	queueDelay = 10_000
	// holdDelay is how long, beyond one interval, a sample waits for the rest of its family.
	holdDelay = 2 * 60_000
	// shortestHold is how long the samples of a replica can be held at short intervals, where
	// minHeld samples would not cover the ordinary lag of a queue.
	shortestHold = 60_000
	// forgetDelay is how long, beyond the failover timeout, a family remembers a silent replica.
	forgetDelay = 10 * 60_000
	// minRestart is less than the time between the scrapes before and after a restart of a sender.
	minRestart = 900
	// jitter is the tolerance for the timestamps of regular scrapes.
	jitter = 10
)

// These limits bound the memory and the work per sample.
const (
	minHeld     = 8    // Limit on the held samples per series and replica; see capacity.
	maxHeld     = 64   // The most that this limit grows to at short intervals.
	maxReplicas = 8    // Replicas per family.
	maxEpochs   = 8    // Past epochs per family.
	maxMembers  = 1024 // Series per family. Further ones are families of their own.
)

// family is the election state of a metric family.
type family struct {
	members  []*Member
	replicas []replica     // Always includes the elected replica.
	steady   *steadyFamily // Only used while the family is steady.
	epochs   *[]epoch      // Past epochs, oldest first. Nil if there are none.

	storedTo     int64 // Timestamp of the newest stored scrape, or storage.NoTime.
	epochStart   int64 // The epoch of the elected replica covers the timestamps after this one.
	gaplessSince int64 // Timestamp since which the stored scrapes have no gap.

	elected Replica
	every   uint32 // Scrape interval, or 0 if it is not known yet.
	touched uint32 // The sweep period in which the latest sample arrived.
	awaited uint16 // Where awaits begins. It affects no result, and is not in snapshots.
	idle    uint8  // Number of sweeps since the latest sample, up to idleSweeps, or settled.
	flags
}

type flags struct {
	down        bool // The newest stored scrape has the quality down, or there is none.
	aligned     bool // The replicas use the same timestamps, as they do for rules.
	justElected bool // No scrape has been stored since the election changed.
	joinable    bool // Further series may join the family, which is in Tracker.byKey.
	// unconfirmedDrop is true if a degraded recorded value was stored, and no other replica has sent
	// its value yet.
	unconfirmedDrop bool
	// The order and the flags of the replicas while the family is steady.
	standbyFirst, electedOverlaps bool
}

func newFamily() *family {
	return &family{
		steady: new(steadyFamily), flags: flags{down: true},
		storedTo: storage.NoTime, epochStart: storage.NoTime, gaplessSince: storage.NoTime,
	}
}

func (f *family) knowsInterval() bool { return f.every > 0 }

// interval returns the scrape interval, or the longest useful one if it is not known.
func (f *family) interval() int64 { return cmp.Or(int64(f.every), lookback) }

// timeout returns the failover timeout.
func (f *family) timeout() int64 { return failoverTimeout(f.interval()) }

// capacity returns how many samples are held per series and replica.
func (f *family) capacity(e *effects) int {
	if !e.strict {
		return minHeld
	}
	return int(min(max(shortestHold/f.interval(), minHeld), maxHeld))
}

// newest returns the newest timestamp that any replica has sent.
func (f *family) newest() int64 {
	t := f.storedTo
	for i := range f.replicas {
		t = max(t, f.replicas[i].newest)
	}
	return t
}

// isUp reports whether f is the family of the series up.
func (f *family) isUp() bool { return f.members[0].kind == upKind }

// hasEnded reports whether nothing continues the stored scrapes. Unlike other series, up continues
// while the target is down.
func (f *family) hasEnded() bool {
	return f.down && (!f.isUp() || !f.members[0].isActive())
}

// isInLookback reports whether an instant query at the time now finds the newest stored scrape.
func (f *family) isInLookback(now int64) bool { return now < f.storedTo+lookback-1 }

// clone returns a copy in the general form that shares no mutable state with f.
func (f *family) clone() *family {
	c := *f
	c.replicas, c.members = slices.Clone(f.replicas), make([]*Member, len(f.members))
	c.epochs = new(slices.Clone(f.pastEpochs()))
	if f.isSteady() {
		c.load(nil)
	}
	c.steady = nil
	members := make([]Member, len(f.members))
	for i, m := range f.members {
		members[i] = *m
		members[i].family, members[i].held = &c, slices.Clone(m.held)
		if f.isSteady() {
			members[i].load(nil)
		}
		c.members[i] = &members[i]
		for j, h := range m.held {
			if h.full != nil { // Storing a histogram may modify it.
				members[i].held[j].full = new(Clone(*h.full))
			}
		}
	}
	return &c
}
