// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"math"
	"testing"

	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

func TestNewestSampleTellsPushedSeries(t *testing.T) {
	f, l := newSingleNode(t)
	l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: entry.Level}))
	write := func(o entry.WriteOptions, metric string, at int64, v float64) {
		commit(t, f, l, func(b *Batch) {
			b.SetWriteOptions(o)
			b.Series(name(metric))
			b.Add(storage.Sample{T: at, V: v})
		})
	}
	client, rule := entry.WriteOptions{}, entry.WriteOptions{Owner: "group"}
	scrape := entry.WriteOptions{Slot: entry.ScrapeSlot{Target: 1, By: 1, At: 5000, Every: 1000, Job: "job"}}
	write(scrape, "exposed_timestamp", 1000, 1)
	write(rule, "recorded", 1000, 1)
	require.False(t, f.HasPushedSeries())

	for _, metric := range []string{"pushed", "ended", "now_scraped"} {
		write(client, metric, 1000, 1)
	}
	write(client, "ended", 2000, math.Float64frombits(value.StaleNaN))
	write(scrape, "now_scraped", 2000, 1)
	write(client, "recorded", 2000, 1)
	write(client, "exposed_timestamp", 500, 1) // Rejected.
	want := map[string]bool{"pushed": true, "recorded": true, "ended": true, "now_scraped": false, "exposed_timestamp": false, "unknown": false}
	for _, state := range []*FSM{f, newFSM(t, persist(t, f))} {
		require.True(t, state.HasPushedSeries())
		for metric, want := range want {
			_, pushed := state.NewestSample(name(metric))
			require.Equal(t, want, pushed, metric)
		}
	}

	l.apply(t, entry.EncodeForget(entry.Forget{Before: 3000}))
	require.False(t, f.HasPushedSeries())
}

// Series that alternate between clients and scrapes take the most space in a snapshot.
func TestSnapshotKeepsLargeSetOfPushedSeries(t *testing.T) {
	const series = 10_000_000
	f, _ := newSingleNode(t)
	f.local.pushed.mu.Lock()
	for id := uint64(0); id < series; id += 2 {
		f.local.pushed.setLocked(id, true)
	}
	f.local.pushed.mu.Unlock()
	restored := newFSM(t, persist(t, f))
	require.Len(t, restored.local.pushed.pages, len(f.local.pushed.pages))
	require.True(t, restored.local.pushed.has(series-2))
	require.False(t, restored.local.pushed.has(series-1))
}
