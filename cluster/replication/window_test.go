// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package replication

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// fakeLog replicates any number of entries at once, and applies one at a time.
type fakeLog struct {
	*window
	applying chan struct{}
	busy     atomic.Int64
}

func newFakeLog() *fakeLog {
	l := &fakeLog{applying: make(chan struct{}, 1)}
	l.window = newWindow(func() time.Duration { return time.Duration(l.busy.Load()) })
	return l
}

// burst commits n entries concurrently, and returns the most that were in the log at once.
func (l *fakeLog) burst(t *testing.T, n int, replication, apply time.Duration) (peak int64) {
	var writers sync.WaitGroup
	var inLog atomic.Int64
	for range n {
		writers.Go(func() {
			release, err := l.acquire(t.Context(), minWindowBytes/4)
			if !assert.NoError(t, err) {
				return
			}
			defer release()
			inLog.Add(1)
			time.Sleep(replication)
			l.applying <- struct{}{}
			time.Sleep(apply)
			l.busy.Add(int64(apply))
			peak = max(peak, inLog.Add(-1)+1)
			<-l.applying
		})
	}
	writers.Wait()
	return peak
}

func TestWindowFollowsTheBottleneck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeLog()
		require.Greater(t, l.burst(t, 1000, 2*time.Second, time.Millisecond), int64(400), "slow disks need a large window")
		for range 2000 {
			l.burst(t, 1, time.Millisecond, time.Millisecond)
		}
		require.Less(t, l.burst(t, 1000, time.Millisecond, 100*time.Millisecond), int64(8), "a slow state machine needs a small one")
	})
}

func TestCanceledEntryLeavesNothingBehind(t *testing.T) {
	w := newFakeLog()
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	release, err := w.acquire(t.Context(), 2*minWindowBytes)
	require.NoError(t, err)
	_, err = w.acquire(canceled, 1)
	require.ErrorIs(t, err, context.Canceled)
	release()
	require.Zero(t, w.used)
}
