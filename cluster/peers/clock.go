// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// MaxAhead is how far in the future a sample's timestamp may be. Prometheus has the same limit.
const MaxAhead = 10 * time.Minute

// ErrClockOff means that this node's clock disagrees with the clocks of the other nodes. Clients
// should use another node until the clock is corrected.
var ErrClockOff = errors.New("the clock of this node is wrong")

const (
	// firstComparisonWait is how long a starting node waits for a majority to compare its clock
	// with.
	firstComparisonWait = 10 * time.Second
	// maxClockOffset is how far the wall clock may be from the trusted time. NTP keeps it within
	// milliseconds. etcd warns at 1 s, which a busy machine or a leap second can reach, and
	// CockroachDB stops a node at 0.5 s because it orders transactions by clock. Here, an offset
	// only matters when the samples of one series come from two nodes, so it can be on the order of
	// a scrape interval.
	maxClockOffset = 10 * time.Second
	// clockAgreement is the largest difference at which two clocks are considered to agree.
	clockAgreement = 5 * time.Second
	// readingTTL is how long a reading of another node's clock stays valid.
	readingTTL = 15 * time.Second
	// clockProbation is how long this node's own timestamps are checked strictly after its clock
	// was wrong. A scrape gets its timestamp when it starts and can last for its timeout, which is
	// 10 s by default.
	clockProbation = 15 * time.Second
)

// Clock checks this node's wall clock against the clocks of the other nodes. The time that the
// majority agrees on is the trusted time. Between two calls of Compare, the trusted time advances
// with the monotonic clock, so it never jumps when the wall clock does.
//
// Every clock is stored as its offset from the monotonic clock, which stays constant as time
// passes. Safe for concurrent use.
type Clock struct {
	wall func() time.Time
	mono func() time.Duration

	mu           sync.Mutex // Protects the fields below.
	hasTrusted   bool       // Whether trusted is valid. If not, the wall clock is trusted.
	trusted      time.Duration
	readings     map[string]reading // By node ID.
	off          bool               // Whether the last call of Compare found the wall clock wrong.
	compared     bool               // See Ready.
	probationEnd time.Duration      // In monotonic time. See clockProbation.
}

// reading holds the clocks of another node, as offsets from the local monotonic clock.
type reading struct {
	at         time.Duration // The monotonic time of the reading.
	wall       time.Duration
	trusted    time.Duration // Valid if hasTrusted is set.
	hasTrusted bool
}

// NewClock returns a Clock that reads the wall clock from wall and has no readings of other nodes.
func NewClock(wall func() time.Time) *Clock {
	start := time.Now()
	return &Clock{wall: wall, mono: func() time.Duration { return time.Since(start) }, readings: map[string]reading{}}
}

// readLocked returns the monotonic time and the offsets of the wall clock and the trusted time.
// c.mu must be held.
func (c *Clock) readLocked() (mono, wall, trusted time.Duration) {
	mono = c.mono()
	wall = time.Duration(c.wall().UnixNano()) - mono
	if !c.hasTrusted {
		return mono, wall, wall
	}
	return mono, wall, c.trusted
}

// Compare updates the trusted time from this node's clock and the readings of the other members. It
// reports whether the wall clock has changed from correct to wrong or back.
func (c *Clock) Compare(others []string) (changed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	mono, own, _ := c.readLocked()
	walls := []time.Duration{own}
	var peerTrusted []time.Duration
	for id, r := range c.readings {
		if mono-r.at > readingTTL || !slices.Contains(others, id) {
			delete(c.readings, id)
			continue
		}
		walls = append(walls, r.wall)
		if r.hasTrusted {
			peerTrusted = append(peerTrusted, r.trusted)
		}
	}
	median := lowerMedian(walls)
	agreeing := 0
	for _, w := range walls {
		if (w - median).Abs() <= clockAgreement {
			agreeing++
		}
	}
	switch {
	case len(others) == 0:
		c.hasTrusted = false // A single-node cluster trusts its wall clock, as Prometheus does.
	case len(walls) == 1: // No readings, perhaps because of a partition. Keep the trusted time.
	case 2*agreeing > len(walls) && (own-median).Abs() <= clockAgreement:
		c.trusted, c.hasTrusted = own, true
	case 2*agreeing > len(walls):
		c.trusted, c.hasTrusted = median, true
	// Restarted while the clocks disagree. Adopt the peers' trusted time.
	case !c.hasTrusted && len(peerTrusted) > 0:
		c.trusted, c.hasTrusted = lowerMedian(peerTrusted), true
	}
	c.compared = c.compared || 2*len(walls) > len(others)+1 || mono > firstComparisonWait
	was, limit := c.off, maxClockOffset
	if was { // Hysteresis keeps a clock near the limit from flapping.
		limit = clockAgreement
	}
	c.off = c.hasTrusted && (own-c.trusted).Abs() > limit
	return c.off != was
}

func lowerMedian(ds []time.Duration) time.Duration {
	ds = slices.Sorted(slices.Values(ds))
	return ds[(len(ds)-1)/2]
}

// record stores a reading of another node's clocks. It discards a reading with a long round trip,
// for example across a pause of this process, because the time at which it was taken is too
// uncertain.
func (c *Clock) record(id string, t protocol.Times, rtt time.Duration) {
	if t.Wall == 0 || rtt > pollTimeout {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	mono := c.mono()
	at := func(ms int64) time.Duration { return time.Duration(ms)*time.Millisecond + rtt/2 - mono }
	c.readings[id] = reading{at: mono, wall: at(t.Wall), trusted: at(t.Trusted), hasTrusted: t.Trusted != 0}
}

// Times returns the times for this node's report. The trusted time is 0 if there is none.
func (c *Clock) Times() (t protocol.Times) {
	c.mu.Lock()
	defer c.mu.Unlock()
	mono, wall, trusted := c.readLocked()
	if c.hasTrusted {
		t.Trusted = (trusted + mono).Milliseconds()
	}
	t.Wall = (wall + mono).Milliseconds()
	return t
}

// Now returns the wall clock time and the trusted time, and whether the wall clock is wrong. It
// detects a jump of the wall clock immediately, without waiting for the next call of Compare.
func (c *Clock) Now() (wall, trusted time.Time, off bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nowLocked()
}

func (c *Clock) nowLocked() (wall, trusted time.Time, off bool) {
	mono, w, t := c.readLocked()
	off = c.off || (w-t).Abs() > maxClockOffset
	if off {
		c.probationEnd = mono + clockProbation
	}
	return time.Unix(0, int64(w+mono)), time.Unix(0, int64(t+mono)), off
}

// Offset returns how far the wall clock is ahead of the trusted time.
func (c *Clock) Offset() time.Duration {
	wall, trusted, _ := c.Now()
	return wall.Sub(trusted)
}

// Err returns an error that wraps ErrClockOff if the wall clock is wrong.
func (c *Clock) Err() error {
	wall, trusted, off := c.Now()
	if !off {
		return nil
	}
	return fmt.Errorf("%w: it reads %s, but the other nodes agree on %s", ErrClockOff,
		wall.UTC().Format(time.RFC3339), trusted.UTC().Format(time.RFC3339))
}

// Newest returns the upper bounds for the timestamps of samples that clients send. A sample up to
// sure may be stored. A sample after never is too far in the future by both the wall clock and the
// trusted time.
//
// For a sample in between, the two clocks disagree. It must not be stored, because one future
// sample makes all nodes reject the current samples of its series. It must not be rejected
// permanently either, because it may be current.
func (c *Clock) Newest() (sure, never time.Time) {
	wall, trusted, _ := c.Now()
	sure, never = wall.Add(MaxAhead), trusted.Add(MaxAhead)
	if never.Before(sure) {
		return never, sure
	}
	return sure, never
}

// OwnTimes returns the bounds for the timestamps that this node assigns from its own clock, when it
// scrapes or evaluates recording rules. While the clock is correct, oldest is the zero time,
// because targets may expose timestamps of their own.
func (c *Clock) OwnTimes() (oldest, newest time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	wall, trusted, _ := c.nowLocked()
	if c.mono() < c.probationEnd {
		return trusted.Add(-maxClockOffset), trusted.Add(maxClockOffset)
	}
	if trusted.Before(wall) {
		wall = trusted
	}
	return time.Time{}, wall.Add(MaxAhead)
}

// Ready reports whether the clock has been compared with those of a majority, or the wait for that
// has timed out.
func (c *Clock) Ready() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.compared
}

// TrustedTime returns the time that the nodes agree on, and reports whether this node's wall clock
// is too far from it.
func (c *Clock) TrustedTime() (now time.Time, clockOff bool) {
	_, now, clockOff = c.Now()
	return now, clockOff
}
