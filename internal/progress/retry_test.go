// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package progress

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDo(t *testing.T) {
	for name, c := range map[string]struct {
		results []error // The last one repeats.
		timeout time.Duration
		took    time.Duration
		want    string
	}{
		"success":   {[]error{io.EOF, io.EOF, nil}, time.Hour, 1500 * time.Millisecond, ""},
		"permanent": {[]error{io.EOF, io.ErrShortWrite}, time.Hour, 500 * time.Millisecond, "short write"},
		"used up":   {[]error{io.EOF}, time.Hour, 31500 * time.Millisecond, "failed after 7 attempts: EOF"},
		"canceled":  {[]error{io.EOF}, time.Second, time.Second, "EOF\ncontext deadline exceeded"},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
			defer cancel()
			start, calls := time.Now(), 0
			err := Retry(ctx, slog.New(slog.DiscardHandler), func(err error) bool { return errors.Is(err, io.EOF) }, func() error {
				calls++
				return c.results[min(calls, len(c.results))-1]
			})
			if c.want == "" {
				require.NoError(t, err, name)
			} else {
				require.EqualError(t, err, c.want, name)
			}
			require.Equal(t, c.took, time.Since(start), name)
		})
	}
}

// By default, the library gives up after 15 minutes.
func TestLoopHasNoTimeLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 24*time.Hour)
		defer cancel()
		err := RetryLoop(ctx, Doubling(time.Second, time.Minute), func() error { return io.EOF }, nil)
		require.ErrorIs(t, err, context.DeadlineExceeded)
	})
}
