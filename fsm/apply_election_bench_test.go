// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// BenchmarkApplyReplicas applies scrapes of 100,000 series, half of them in classic histograms,
// which each sender spreads over 8 shards. An operation is one scrape of all senders.
func BenchmarkApplyReplicas(b *testing.B) {
	const targets, perTarget, shards = 1000, 100, 8
	for _, senders := range [][]string{{""}, {"a"}, {"a", "b"}} {
		b.Run(fmt.Sprintf("senders=%q", senders), func(b *testing.B) {
			f, l := newSingleNode(b)
			l.apply(b, entry.EncodeSettings(entry.Settings{MinVersion: entry.Level, ReplicaLabels: "replica"}))
			commit(b, f, l, func(batch *Batch) {
				for i := range targets * perTarget {
					ls := labels.NewBuilder(labels.FromStrings("instance", strconv.Itoa(i/perTarget)))
					if k := i % perTarget; k < 48 {
						ls.Set("__name__", fmt.Sprintf("m%d_total", k))
					} else {
						ls.Set("__name__", fmt.Sprintf("h%d_bucket", (k-48)/13)).Set("le", strconv.Itoa(k))
					}
					batch.Series(ls.Labels())
					batch.Add(storage.Sample{T: base, V: 0})
				}
			})
			rnd := rand.New(rand.NewPCG(1, 0))
			requests := make([][][]int, len(senders))
			for s := range senders {
				queues := make([][]int, shards)
				for _, target := range rnd.Perm(targets) {
					for k := range perTarget {
						q := &queues[rnd.IntN(shards)]
						if *q = append(*q, 1+target*perTarget+k); len(*q) == 2000 {
							requests[s], *q = append(requests[s], *q), nil
						}
					}
				}
				requests[s] = slices.Concat(requests[s], queues)
			}
			index, round := uint64(l.len()), int64(0)
			scrape := func() {
				b.StopTimer()
				round++
				var entries [][]byte
				for s, name := range senders {
					for _, ids := range requests[s] {
						e := entry.Append{Replica: name}
						for _, id := range ids {
							e.Known.Add(chunks.HeadSeriesRef(id), storage.Sample{T: base + round*15_000 + int64(s)*6000, V: float64(round * int64(id))})
						}
						entries = append(entries, e.Encode())
					}
				}
				b.StartTimer()
				for _, e := range entries {
					index++
					require.Empty(b, f.Apply(index, 1, e).Err)
					f.Publish(index, 1)
				}
			}
			for range 4 {
				scrape()
			}
			for b.Loop() {
				scrape()
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*targets*perTarget), "ns/series")
		})
	}
}
