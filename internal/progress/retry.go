// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package progress

// The code in retry*.go repeats failed operations with exponential backoff.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/cenkalti/backoff/v7"
)

// The pauses of Retry add up to about half a minute, which outlasts an election or a restart.
const (
	firstPause = 500 * time.Millisecond
	maxRetries = 6
)

// Doubling returns pauses that double from first up to limit, without jitter.
func Doubling(first, limit time.Duration) *backoff.ExponentialBackOff {
	return &backoff.ExponentialBackOff{InitialInterval: first, Multiplier: 2, MaxInterval: limit}
}

// RetryLoop calls f until it succeeds or returns a backoff.Permanent error, without a time limit.
// It calls notify, unless that is nil, before each pause. If ctx ends the loop, RetryLoop returns
// its cause.
func RetryLoop(ctx context.Context, pauses backoff.BackOff, f func() error, notify backoff.Notify) error {
	_, err := backoff.Retry(ctx, func() (struct{}, error) { return struct{}{}, f() },
		backoff.WithBackOff(pauses), backoff.WithMaxElapsedTime(0), backoff.WithNotify(notify))
	return backoff.LastError(err)
}

// Retry calls f until it succeeds, fails with an error that is not transient, or has used up its
// retries. It returns the last error.
func Retry(ctx context.Context, logger *slog.Logger, transient func(error) bool, f func() error) error {
	var attempts int
	var retried error // The error that awaits its retry.
	err := RetryLoop(ctx, Doubling(firstPause, firstPause<<maxRetries), func() error {
		attempts, retried = attempts+1, nil
		err := f()
		switch {
		case err == nil || ctx.Err() != nil || !transient(err):
			return backoff.Permanent(err)
		case attempts > maxRetries:
			return backoff.Permanent(fmt.Errorf("failed after %d attempts: %w", attempts, err))
		}
		retried = err
		return err
	}, func(err error, pause time.Duration) {
		logger.Warn("Transfer failed, will retry", "in", pause, "err", err)
	})
	if retried != nil {
		return errors.Join(retried, ctx.Err())
	}
	return err
}
