// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDelayIsBounded(t *testing.T) {
	start := time.Unix(1_800_000_000, 0)
	for interval, beatsPerSecond := range map[time.Duration]int{
		time.Second: 16, 5 * time.Second: 4, 10 * time.Second: 2, 15 * time.Second: 1, time.Hour: 1,
	} {
		beats := map[time.Time]bool{}
		for ms := range 1000 {
			ready := start.Add(time.Duration(ms) * time.Millisecond)
			s := ScheduleFor(ready, interval)
			require.IsNonDecreasing(t, []time.Time{ready, s.Beat, s.Gathered, s.Deadline, ready.Add(min(interval/15, time.Second))})
			beats[s.Beat] = true
		}
		require.Len(t, beats, beatsPerSecond, interval)
		require.True(t, beats[start.Add(time.Second)], "all intervals must share the whole seconds")
	}
	require.Equal(t, start, ScheduleFor(start, 0).Beat)
}

// waited returns the time until b is done.
func waited(b *Batch) time.Duration {
	start := time.Now()
	<-b.Done()
	return time.Since(start)
}

func TestQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sizes []int
		q := NewQueue(func(items []int) { sizes = append(sizes, len(items)) })
		in := func(d time.Duration) time.Time { return time.Now().Add(d) }
		q.Add(in(time.Minute), 1, 0)
		q.Add(in(time.Second), 1, 0)
		require.Equal(t, time.Second, waited(q.Add(in(time.Hour), 1, 0)))
		require.Zero(t, waited(q.Add(in(time.Hour), BatchBytes, 0)))
		require.Zero(t, waited(q.Add(in(time.Hour), 1, make([]int, BatchItems)...)))
		q.Add(in(time.Hour), 1, 0, 0)
		q.Flush(t.Context())
		require.Equal(t, []int{3, 1, BatchItems, 2}, sizes)
	})
}

func TestWritersShareBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sizes []int
		q := NewQueue(func(items []int) { sizes = append(sizes, len(items)) })
		w := Writer{Among: &Writers{}, Deadline: time.Now().Add(time.Second)}
		w.Among.Add(3)
		var writers sync.WaitGroup
		start := time.Now()
		for commits := 1; commits <= 3; commits++ {
			writers.Go(func() {
				defer w.Among.Add(-1)
				for range commits {
					time.Sleep(time.Duration(commits) * time.Millisecond)
					waited(q.AddFor(w, 1, 0))
				}
			})
		}
		writers.Wait()
		require.Equal(t, []int{3, 2, 1}, sizes)
		require.Equal(t, 9*time.Millisecond, time.Since(start), "the slowest writer must not wait")

		w.Among.Add(2) // One of them hangs.
		require.Equal(t, maxWriterWait, waited(q.AddFor(w, 1, 0)))
		for range 100 {
			waited(q.AddFor(w, 1, 0))
		}
		require.Equal(t, time.Second, time.Since(start), "all waits must end with the deadline")
	})
}
