// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package timeutil

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLoopsShareWakeups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const interval = 250 * time.Millisecond
		start := time.Now() // A bubble starts at midnight.
		require.Equal(t, interval, Until(interval), "a loop must not spin at a multiple of its interval")
		time.Sleep(260 * time.Millisecond)
		early, slow := Next(interval), Next(2*interval)
		time.Sleep(200 * time.Millisecond)
		for _, c := range []<-chan time.Time{early, slow, Next(interval)} {
			require.Equal(t, 2*interval, (<-c).Sub(start))
		}
	})
}

func TestSleep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		start := time.Now()
		require.True(t, Sleep(ctx, time.Second))
		require.Equal(t, time.Second, time.Since(start))
		require.False(t, Sleep(ctx, time.Hour))
		require.Equal(t, 3*time.Second, time.Since(start))
		require.False(t, Sleep(ctx, 0))
	})
}
