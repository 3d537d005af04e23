// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"errors"
	"fmt"
	"sync"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
)

// ErrDiffers means that a consistency check has found the result of a catch-up to be wrong.
var ErrDiffers = errors.New("this node's data differs from that of a majority after a catch-up")

// catchUpState carries a snapshot.CatchUpState from a restored snapshot to the next ones. Safe for
// concurrent use.
type catchUpState struct {
	mu    sync.Mutex
	state snapshot.CatchUpState
}

func (c *catchUpState) get() snapshot.CatchUpState {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state
}

func (c *catchUpState) update(change func(*snapshot.CatchUpState)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(&c.state)
}

// Unchecked returns the time range that a catch-up has assembled, and that still awaits its
// consistency check. ok is false if there is none. The range only grows when a snapshot is restored,
// which also closes the channels of Changed.
func (f *FSM) Unchecked() (_ entry.TimeRange, ok bool) {
	unchecked := f.local.catchUp.get().Unchecked
	if unchecked == nil {
		return entry.TimeRange{}, false
	}
	return *unchecked, true
}

// SetChecked records that the samples from the timestamp from on were equal on the members. before
// is the result of Unchecked from before the check. If it has changed since, the call has no effect,
// because the check says nothing about a later catch-up.
func (f *FSM) SetChecked(before entry.TimeRange, from int64) {
	f.local.catchUp.update(func(s *snapshot.CatchUpState) {
		switch {
		case s.Unchecked == nil || *s.Unchecked != before:
		case from <= before.Mint:
			s.Unchecked = nil
		default:
			s.Unchecked = &entry.TimeRange{Mint: before.Mint, Maxt: from - 1}
		}
	})
}

// Differs is like Diverged, for a state that differs from that of the other members at the given log
// index, in the unchecked time range or in the tables.
func (f *FSM) Differs(index uint64) {
	err := fmt.Errorf("%w, at log index %d", ErrDiffers, index)
	f.local.health.markCorrupt(err)
	f.local.health.stop(err)
}
