// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestJobIsAbandonedOnlyWithoutPolls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var jobs jobTracker[int]
		running, abandon := context.WithCancel(t.Context())
		defer abandon()
		go jobs.begin("a", 1).awaitAbandoned(running, digestAbandonTimeout, abandon)
		for _, length := range []time.Duration{5 * time.Second, time.Hour, time.Second, time.Second} {
			time.Sleep(20 * time.Second) // A peer may be unreachable for that long.
			poll, cancel := context.WithTimeout(t.Context(), length)
			_, err := jobs.wait(poll, "a")
			cancel()
			require.ErrorIs(t, err, context.DeadlineExceeded)
		}
		require.NoError(t, running.Err())
		time.Sleep(2 * digestAbandonTimeout)
		require.Error(t, running.Err())
	})
}
