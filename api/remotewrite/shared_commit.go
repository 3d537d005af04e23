// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"net/http"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

const (
	// minPause is the shortest pause after which a write may wait.
	minPause = time.Second
	// maxPause is the longest pause that counts. It limits the wait to half a second.
	maxPause = 10 * time.Second
	// rateWrites is the number of writes over which sharedCommits measures their rate.
	rateWrites = 4
	// defaultMaxWaiting is the default of Options.MaxWaiting.
	defaultMaxWaiting = 64
)

// sharedCommits decides which writes may wait for the beat, where they share a commit with each
// other, and with scrapes and rules.
//
// A write is treated like a scrape whose interval is the pause that its sender makes anyway. So an
// agent that writes every 15 seconds waits, and a sender with a backlog, which sends its next write
// as soon as it has the answer, does not. Safe for concurrent use.
type sharedCommits struct {
	maxWaiting int
	limiter    *memoryLimiter

	mu       sync.Mutex // protects the fields below
	senders  *senderTable
	arrivals [rateWrites]time.Time // of the last writes that followed a pause, oldest first
	waiting  int                   // writes with an offer that have not been answered
}

func newSharedCommits(maxWaiting int, limiter *memoryLimiter) *sharedCommits {
	return &sharedCommits{maxWaiting: maxWaiting, limiter: limiter, senders: newSenderTable()}
}

// begin offers to let b, the batch of r, wait for a beat if r can afford that. It returns a function
// to call after the commit.
func (c *sharedCommits) begin(r *http.Request, b batch) (end func()) {
	series := b.Labels().Hash() // The last series stands for all.
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	from := c.senders.identify(r)
	pause := c.senders.wrote(from, series, now)
	schedule, offered := c.scheduleLocked(now, pause)
	if offered {
		c.waiting++
		b.OfferToWait(schedule)
	}
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.senders.answered(from, time.Now())
		if offered {
			c.waiting--
		}
	}
}

// scheduleLocked returns the schedule for a write that follows the given pause, or false if the
// write takes the ordinary path.
func (c *sharedCommits) scheduleLocked(now time.Time, pause time.Duration) (entry.Schedule, bool) {
	if pause < minPause {
		return entry.Schedule{}, false
	}
	meanGap := now.Sub(c.arrivals[0]) / rateWrites
	copy(c.arrivals[:], c.arrivals[1:])
	c.arrivals[rateWrites-1] = now

	schedule := entry.ScheduleFor(now, min(pause, maxPause))
	switch {
	case meanGap > schedule.Deadline.Sub(now): // Probably no other write would join this one.
		return entry.Schedule{}, false
	case c.waiting+1 >= c.maxWaiting, c.limiter.isFilling():
		// Waiting must not cause rejections. This write takes the waiting ones along.
		return entry.Schedule{Beat: now, Gathered: now, Deadline: now}, true
	}
	return schedule, true
}
