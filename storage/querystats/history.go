// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querystats

import (
	"slices"
	"sync"
	"time"
)

const (
	// MaxLifetime is how long a finished query counts.
	MaxLifetime = time.Hour
	// DefaultLifetime is the period of a ranking unless the user chooses another.
	DefaultLifetime = 10 * time.Minute
	// MaxTopN is the maximum length of a ranking.
	MaxTopN = 100
	// maxEntries limits the distinct queries. An entry takes 8 KiB at most, and usually about one.
	maxEntries = 2000
)

// history holds the costs of the finished queries.
type history struct {
	epoch time.Time

	mu      sync.Mutex
	entries map[uint64]*entry // by Request.key
}

type entry struct {
	Total                // Its Cost is not used.
	minutes []minuteCost // oldest first
}

// minuteCost is the cost of the executions that finished in one minute.
type minuteCost struct {
	minute int64
	Cost
}

// minute counts from the epoch on the monotonic clock.
func (h *history) minute(t time.Time) int64 { return int64(t.Sub(h.epoch) / time.Minute) }

func (h *history) add(r *Request, now time.Time, cost Cost) {
	key, minute := r.key(), h.minute(now)
	h.mu.Lock()
	defer h.mu.Unlock()
	e := h.entries[key]
	if e == nil {
		if len(h.entries) >= maxEntries {
			h.evict(now)
		}
		e = &entry{Total: Total{Subject: r.clipped(), TimeRangeSeconds: r.seconds()}}
		h.entries[key] = e
	}
	e.Caller, e.LastSeen = r.Caller, now.UTC()
	if len(e.minutes) == 0 || e.minutes[len(e.minutes)-1].minute < minute {
		oldest := h.minute(now.Add(-MaxLifetime))
		e.minutes = slices.DeleteFunc(e.minutes, func(m minuteCost) bool { return m.minute < oldest })
		e.minutes = append(e.minutes, minuteCost{minute: minute})
	}
	e.minutes[len(e.minutes)-1].add(cost)
}

// evict keeps only the leaders of each ranking, so that a flood of cheap queries cannot displace
// expensive ones. The shorter periods let a new query compete with those that have run for an hour.
// It frees more than half of the entries, so its cost per query is small. h.mu must be held.
func (h *history) evict(now time.Time) {
	kept := make(map[uint64]*entry, maxEntries)
	for _, period := range []time.Duration{MaxLifetime, DefaultLifetime, time.Minute} {
		for key := range h.leaders(now.Add(-period), MaxTopN) {
			kept[key] = h.entries[key]
		}
	}
	h.entries = kept
}

// leaders returns the costs of the first n queries of each ranking. h.mu must be held.
func (h *history) leaders(since time.Time, n int) map[uint64]Cost {
	oldest := h.minute(since)
	all := make([]candidate, 0, len(h.entries))
	for key, e := range h.entries {
		c := candidate{key: key}
		for i := len(e.minutes) - 1; i >= 0 && e.minutes[i].minute >= oldest; i-- {
			c.add(e.minutes[i].Cost)
		}
		if c.Count > 0 {
			all = append(all, c)
		}
	}
	leaders := map[uint64]Cost{}
	for _, by := range []measure{byCPU, byMemory, byCount} {
		for _, c := range highest(all, by, n) {
			leaders[c.key] = c.Cost
		}
	}
	return leaders
}

// Totals returns this node's input for Rank. The period extends to the start of a minute. The
// result has more queries than a ranking, because the nodes rank them differently.
func (r *Recorder) Totals(period time.Duration) Totals {
	h := &r.history
	h.mu.Lock()
	defer h.mu.Unlock()
	totals := Totals{}
	for key, cost := range h.leaders(time.Now().Add(-period), 3*MaxTopN) {
		t := h.entries[key].Total
		t.Cost = cost
		totals[key] = t
	}
	return totals
}
