// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package retry repeats failed transfers with bounded exponential backoff.
package retry

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"
)

// The pauses double, and add up to about half a minute, which outlasts an election or a restart.
const (
	firstPause = 500 * time.Millisecond
	maxRetries = 6
)

// Do calls f until it succeeds, fails with an error that is not transient, or has used up its
// retries. It returns the last error.
func Do(ctx context.Context, logger *slog.Logger, transient func(error) bool, f func() error) error {
	for retries := 0; ; retries++ {
		err := f()
		if err == nil || ctx.Err() != nil || !transient(err) {
			return err
		}
		if retries == maxRetries {
			return fmt.Errorf("failed after %d attempts: %w", retries+1, err)
		}
		pause := firstPause << retries
		logger.Warn("Transfer failed, will retry", "in", pause, "err", err)
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return errors.Join(err, ctx.Err())
		}
	}
}
