// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/deucaliondb/deucalion/cluster/transport"
)

const (
	// DefaultTimeout applies when the caller's context has no deadline.
	DefaultTimeout = 10 * time.Second

	MinBackoff = 10 * time.Millisecond
	MaxBackoff = 300 * time.Millisecond
)

// Retry runs an operation that needs a leader. It retries after elections, lost connections and
// other transient errors until ctx is done, or for timeouts.request if ctx has no deadline. The
// error then wraps ErrNoLeader. See FailFast for an earlier end.
//
// Each attempt gets a leaderCtx that is canceled when the leader changes. If attempts is greater
// than one, an earlier attempt may have taken effect.
func Retry[T any](
	ctx context.Context, c *LeaderClient, attempt func(ctx, leaderCtx context.Context) (T, error),
) (result T, attempts int, err error) {
	ctx, cancel := WithTimeout(ctx, c.timeouts.Request())
	defer cancel()
	// The leader's copy of the deadline can expire first, so one long wait may take two attempts.
	onlySlow := true
	failures := 0 // Since the last leader change.
	for attempts = 1; ; attempts++ {
		leaderCtx := c.watch.leaderContext()
		switch {
		case c.life.IsStopped():
			err = ErrStopped
		case c.fsm.Err() != nil: // Raft is shut down, so this node will never learn of a leader.
			err = fmt.Errorf("%w: %w", ErrFSMFailed, ErrNoLeader)
		default:
			result, err = attempt(ctx, leaderCtx)
		}
		if err == nil || IsPermanent(err) {
			return result, attempts, err
		}
		// The contexts that are derived from one of fsm.WithStallTimeout see only a cancellation.
		if errors.Is(err, context.Canceled) && errors.Is(ctx.Err(), context.DeadlineExceeded) {
			err = ctx.Err()
		}
		if err := c.checkFailFast(ctx); err != nil {
			return result, attempts, err
		}
		onlySlow = onlySlow && leaderCtx.Err() == nil && errors.Is(err, context.DeadlineExceeded)
		if ctx.Err() != nil {
			if onlySlow {
				return result, attempts, slowLeaderError{err}
			}
			return result, attempts, fmt.Errorf("%w: %w (last attempt: %w)", ErrNoLeader, context.Cause(ctx), err)
		}
		failures++
		select {
		case <-ctx.Done():
		case <-leaderCtx.Done():
			// Try the new leader at once. It may need a moment to commit its first entry.
			failures = 0
		case <-time.After(backoff(failures)):
		}
	}
}

// slowLeaderError is a timeout during which the leader did not change. Callers handle it like any
// other ErrNoLeader, but that text would send an operator looking for a lost quorum.
type slowLeaderError struct{ err error }

func (e slowLeaderError) Error() string {
	return "timed out waiting for the leader, which may be overloaded or unreachable: " + e.err.Error()
}

func (e slowLeaderError) Unwrap() []error { return []error{ErrNoLeader, e.err} }

// IsPermanent reports whether retry should return err instead of trying again. ErrStopped and
// ErrFSMFailed are transient if they come from another node, which will not stay the leader for
// long.
func IsPermanent(err error) bool {
	for _, e := range []error{ErrOverloaded, transport.ErrTooLarge, ErrDiskFull, ErrBadEntry, ErrUnknownNode, ErrRejected, ErrTransfer} {
		if errors.Is(err, e) {
			return true
		}
	}
	return (errors.Is(err, ErrStopped) || errors.Is(err, ErrFSMFailed)) && !errors.Is(err, transport.ErrRemote)
}

// backoff returns an exponentially growing delay with a jitter of 50% in either direction.
func backoff(attempts int) time.Duration {
	d := min(MinBackoff<<min(attempts-1, 10), MaxBackoff)
	return d/2 + rand.N(d)
}
