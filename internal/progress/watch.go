// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package progress

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// StallTimeout is the usual limit for Watch. It covers the longest pieces of work that cannot tick,
// such as sorting the postings of a large block, or syncing it to a busy disk.
const StallTimeout = 10 * time.Minute

// pollsPerLimit makes a context expire at most a tenth of its limit late.
const pollsPerLimit = 10

// StallError is the error of a context that has expired without progress. It matches
// context.DeadlineExceeded.
type StallError struct{ Limit time.Duration }

func (e *StallError) Error() string { return fmt.Sprintf("no progress for %s", e.Limit) }

// Unwrap returns context.DeadlineExceeded.
func (*StallError) Unwrap() error { return context.DeadlineExceeded }

// Timeout reports true, as the error of any other deadline does.
func (*StallError) Timeout() bool { return true }

// Watch returns a context that expires with a *StallError once nothing has ticked in it for limit.
// A deadline of ctx still applies. As with context.WithTimeout, the caller must call cancel.
func Watch(ctx context.Context, limit time.Duration) (_ context.Context, cancel context.CancelFunc) {
	ctx, tracker := Track(ctx)
	ctx, cancelCause := context.WithCancelCause(ctx)
	w := &watched{Context: ctx, done: make(chan struct{})}
	go func() {
		defer w.finish()
		if awaitStall(ctx, tracker, limit) {
			cancelCause(&StallError{limit})
		}
	}()
	return w, func() {
		cancelCause(nil)
		w.finish()
	}
}

// awaitStall reports whether tracker has stalled before ctx was done. It polls, so that a tick need
// not read the clock.
func awaitStall(ctx context.Context, tracker *Tracker, limit time.Duration) bool {
	var seen uint64
	for idle := 0; idle < pollsPerLimit; idle++ {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(limit / pollsPerLimit):
		}
		ticks := tracker.Status().Ticks
		if ticks != seen {
			seen, idle = ticks, -1
		}
	}
	return true
}

// watched makes Err report a stall, which the embedded context would call context.Canceled. It has
// its own channel, because derived contexts would otherwise bypass Err.
type watched struct {
	context.Context

	done chan struct{}
	once sync.Once
}

func (w *watched) finish() { w.once.Do(func() { close(w.done) }) }

func (w *watched) Done() <-chan struct{} { return w.done }

func (w *watched) Err() error {
	err := w.Context.Err()
	if err == nil {
		return nil
	}
	w.finish()
	if stall, ok := errors.AsType[*StallError](context.Cause(w.Context)); ok {
		return stall
	}
	return err
}
