// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"slices"
	"sync"
	"time"
)

// latencyWindow is the number of log writes that WriteLatency considers.
const latencyWindow = 8

// WriteLatency returns the typical duration of the latest log writes, the duration of the last one,
// and the time since it completed. All are 0 before the first write.
//
// The typical duration is the mean without the slowest write, so that one stall does not count but
// repeated stalls do.
func (s *Stores) WriteLatency() (typical, last, age time.Duration) { return s.guard.latency.get() }

// PendingWrite returns the age of the oldest write in flight, or 0 if there is none.
func (s *Stores) PendingWrite() (age time.Duration) {
	s.guard.mu.Lock()
	defer s.guard.mu.Unlock()
	for w := range s.guard.writes {
		age = max(age, time.Since(w.start))
	}
	return age
}

// recentWrites holds the durations of the latest log writes. Safe for concurrent use.
type recentWrites struct {
	mu        sync.Mutex
	durations []time.Duration // Oldest first.
	completed time.Time
}

func (w *recentWrites) add(d time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.durations) == latencyWindow {
		w.durations = slices.Delete(w.durations, 0, 1)
	}
	w.durations, w.completed = append(w.durations, d), time.Now()
}

func (w *recentWrites) get() (typical, last, age time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := len(w.durations)
	if n == 0 {
		return 0, 0, 0
	}
	for _, d := range w.durations {
		typical += d
	}
	if n > 1 {
		typical = (typical - slices.Max(w.durations)) / time.Duration(n-1)
	}
	// A coarse clock may measure 0, which would read as "no writes".
	return max(typical, 1), w.durations[n-1], time.Since(w.completed)
}
