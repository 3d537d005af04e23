// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"fmt"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
)

// BenchmarkBlockReads reads a block of 100,000 series with 60 samples each.
func BenchmarkBlockReads(b *testing.B) {
	x := openManual(b)
	a := x.Appender()
	for i := range 100_000 {
		pod := i / 20
		ls := labels.FromStrings("__name__", fmt.Sprint("metric_", i%20), "job", fmt.Sprint("job-", pod%10),
			"instance", fmt.Sprintf("10.0.%d.%d:9100", pod/250, pod%250), "namespace", fmt.Sprint("team-", pod%50),
			"pod", fmt.Sprintf("deployment-%08x", uint32(pod)*2654435761), "id", fmt.Sprintf("%016x", uint64(i)*0x9e3779b97f4a7c15))
		ref := &Ref{}
		for n := range int64(60) {
			a.Append(ref, ls, Sample{T: base + n*60_000, V: float64(n * int64(i))})
		}
	}
	require.NoError(b, a.Commit())
	x.freezeFlush()
	dir, p := b.TempDir(), x.Snapshot()
	files, err := p.Persist(b.Context(), dir)
	require.NoError(b, err)
	p.Release()
	// Open the block again, without the labels that a flush keeps in memory.
	require.NoError(b, x.reset("", nil, NoTime))
	require.NoError(b, x.reset(dir, files, NoTime))
	run := func(name string, maxt int64, read func(q *storeQuerier) error) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				q, err := x.querier(visible, base, maxt, false)
				require.NoError(b, err)
				require.NoError(b, read(q))
				require.NoError(b, q.Close())
			}
		})
	}
	samples := func(ms ...*labels.Matcher) func(*storeQuerier) error {
		return func(q *storeQuerier) error {
			var it chunkenc.Iterator
			set := q.Select(b.Context(), true, nil, ms...)
			for set.Next() {
				for it = set.At().Iterator(it); it.Next() != chunkenc.ValNone; {
					continue
				}
			}
			return set.Err()
		}
	}
	values := func(name string, ms ...*labels.Matcher) func(*storeQuerier) error {
		return func(q *storeQuerier) error {
			_, _, err := q.LabelValues(b.Context(), name, nil, ms...)
			return err
		}
	}
	metric, job := labels.MustNewMatcher(labels.MatchEqual, "__name__", "metric_3"), labels.MustNewMatcher(labels.MatchEqual, "job", "job-1")
	const end = base + partition
	run("one series", end, samples(metric, labels.MustNewMatcher(labels.MatchEqual, "instance", "10.0.3.7:9100")))
	run("500 series", end, samples(metric, job))
	run("5000 series", end, samples(metric))
	run("regular expression", end, samples(metric, labels.MustNewMatcher(labels.MatchRegexp, "pod", ".*-1.*")))
	run("5000 values", end, values("pod"))
	run("100000 values", end, values("id"))
	run("values in a part of the range", base, values("pod"))
	run("values of matching series", end, values("pod", job))
	run("names of matching series", end, func(q *storeQuerier) error {
		_, _, err := q.LabelNames(b.Context(), nil, job)
		return err
	})
}
