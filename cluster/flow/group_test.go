// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package flow

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

const commitTime = 500 * time.Microsecond

// writers wraps a Groups whose commits all take commitTime.
type writers struct {
	*Groups[int]
	mu    sync.Mutex
	sizes []int // Size of each committed group.
}

func newWriters() *writers {
	w := &writers{}
	w.Groups = NewGroups(func(group []int) {
		w.mu.Lock()
		w.sizes = append(w.sizes, len(group))
		w.mu.Unlock()
		time.Sleep(commitTime)
	})
	return w
}

// waited writes one entry and returns how long it waited for other entries.
func (w *writers) waited(bytes int, urgent bool) time.Duration {
	start := time.Now()
	<-w.Add(0, bytes, urgent)
	return time.Since(start) - commitTime
}

// runConcurrently runs n writers that write 20 entries each, with a different delay per writer.
func (w *writers) runConcurrently(n int) {
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() {
			for range 20 {
				time.Sleep(time.Duration(1+i) * 7 * time.Microsecond)
				w.waited(100, false)
			}
		})
	}
	all.Wait()
}

func TestWritersShareCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, n := range []int{1, 2, 4, 20, 3 * GroupEntries} {
			w, start := newWriters(), time.Now()
			w.runConcurrently(n)
			sum := 0
			for i, size := range w.sizes {
				// Later groups are smaller because some writers have finished.
				if sum += size; i > 0 && i < len(w.sizes)/2 {
					require.Equal(t, min(n, GroupEntries), size, "%d writers: %v", n, w.sizes)
				}
			}
			require.Equal(t, 20*n, sum)
			require.Less(t, time.Since(start), 20*groupWait, "a group must be flushed as soon as all writers have arrived")
		}
	})
}

func TestGroupWaitTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWriters()
		require.Zero(t, w.waited(100, false))
		require.Zero(t, w.waited(100, false), "a single writer must not wait")
		w.runConcurrently(4)
		require.Equal(t, groupWait, w.waited(100, false), "the first write after the other writers stop waits for them")
		require.Zero(t, w.waited(100, false), "the next write must not wait")
		w.runConcurrently(4)
		require.Zero(t, w.waited(100, true), "urgent")
		w.runConcurrently(4)
		require.Zero(t, w.waited(GroupBytes, false), "large")
	})
}
