// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shutdown

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// A step that hangs does not use up the time of later steps, and its error is returned.
func TestShutdownStepsHaveSeparateTimeouts(t *testing.T) {
	var s Stack
	var order []string
	s.DeferTimeout(time.Minute, func(ctx context.Context) error {
		order = append(order, "first")
		return ctx.Err()
	})
	s.DeferTimeout(time.Millisecond, func(ctx context.Context) error {
		order = append(order, "second")
		<-ctx.Done()
		return errors.New("hung")
	})
	require.EqualError(t, s.Run(t.Context()), "hung")
	require.Equal(t, []string{"second", "first"}, order)
}

// However many steps hang, they take Timeout together, and none is skipped. The wait of a
// deleted pod before them does not count.
func TestShutdownTimeoutBoundsAllSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const steps, podWait = 3, time.Hour
		var s Stack
		ran := 0
		for range steps {
			s.DeferTimeout(time.Minute, func(ctx context.Context) error {
				ran++
				<-ctx.Done()
				return nil
			})
		}
		s.DeferFunc(func() { time.Sleep(podWait) })
		start := time.Now()
		require.NoError(t, s.Run(t.Context()))
		require.Equal(t, podWait+Timeout, time.Since(start))
		require.Equal(t, steps, ran)
	})
}
