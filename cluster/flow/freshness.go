// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package flow

import (
	"math"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/fsm"
)

// maxPendingRounds limits the read index rounds that are tracked while their index is unapplied.
const maxPendingRounds = 128

// Freshness tracks the staleness of the local state. The state is known to be up to date as of the
// start of the newest read index round whose index has been applied locally.
type Freshness struct {
	fsm *fsm.FSM

	mu      sync.Mutex       // Protects the fields below.
	pending []readIndexRound // Oldest first.
	last    time.Time        // When the state was last known to be up to date, or zero.
}

type readIndexRound struct {
	start time.Time
	added time.Time // When this node learned the index.
	index uint64
}

// NewFreshness returns a Freshness for an FSM that is not yet known to be up to date.
func NewFreshness(f *fsm.FSM) *Freshness { return &Freshness{fsm: f} }

// Add records a completed read index round.
func (f *Freshness) Add(start time.Time, index uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	// The node is far behind, so dropping a recent round is harmless.
	if len(f.pending) == maxPendingRounds {
		f.pending = f.pending[:maxPendingRounds-1]
	}
	f.pending = append(f.pending, readIndexRound{start, time.Now(), index})
}

// Age returns the time since the state was last known to be up to date. known is false if it never
// was.
func (f *Freshness) Age() (age time.Duration, known bool) {
	applied, _ := f.fsm.Applied()
	f.mu.Lock()
	defer f.mu.Unlock()
	for len(f.pending) > 0 && f.pending[0].index <= applied {
		f.last = f.pending[0].start
		f.pending = f.pending[1:]
	}
	if f.last.IsZero() {
		return 0, false
	}
	return time.Since(f.last), true
}

// Behind reports whether the index of some round has not been applied yet.
func (f *Freshness) Behind() bool {
	applied, _ := f.fsm.Applied()
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.pending) > 0 && f.pending[len(f.pending)-1].index > applied
}

// Lag returns for how long this node has known of an index that it has not applied yet. Unlike Age,
// it does not grow for lack of a leader.
func (f *Freshness) Lag() time.Duration {
	applied, _ := f.fsm.Applied()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, r := range f.pending {
		if r.index > applied {
			return time.Since(r.added)
		}
	}
	return 0
}

// Seconds returns Age in seconds for use in a gauge, or +Inf if the age is unknown.
func (f *Freshness) Seconds() float64 {
	age, known := f.Age()
	if !known {
		return math.Inf(1)
	}
	return age.Seconds()
}
