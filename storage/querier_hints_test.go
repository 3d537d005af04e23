// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

const (
	streamInterval = 15_000
	streamSamples  = 900
)

func oneOf[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// A rate trusts the hint that a histogram has no reset, so the hint must agree with the values,
// whatever lies between the samples of a chunk or has been deleted from it.
func TestResetHintsForRates(t *testing.T) {
	testseed.Run(t, func(t *testing.T, seed uint64) {
		x, r := openManual(t), rand.New(rand.NewPCG(seed, 0))
		var refs [3]Ref
		var counts [3]int64
		for round := range int64(streamSamples) {
			a := x.Appender()
			for i, name := range []string{"dense", "sparse", "late"} {
				counts[i]++
				s := Sample{T: base + round*streamInterval + int64(i)*oneOf[int64](r, 0, 7000), H: tsdbutil.GenerateTestHistogram(counts[i])}
				switch n := r.IntN(150); {
				case name == "sparse" && r.IntN(20) > 0:
					continue
				case n == 0:
					counts[i] = r.Int64N(counts[i])
				case n == 1:
					s.H = &histogram.Histogram{Sum: math.Float64frombits(value.StaleNaN)}
				case n == 2 && name == "late": // A late sample that is higher than its successor.
					s.T, s.H = s.T-r.Int64N(min(round, 50)+1)*streamInterval-1-round, tsdbutil.GenerateTestHistogram(counts[i]+100)
				}
				a.Append(&refs[i], labels.FromStrings("__name__", name), s)
			}
			require.NoError(t, a.Commit())
			switch from := base + r.Int64N(round+1)*streamInterval; r.IntN(200) {
			case 0:
				x.freezeFlush()
			case 1:
				x.delete(oneOf(r, "dense", "late"), from, from+r.Int64N(10)*streamInterval)
			}
		}

		q, err := x.Querier(0, math.MaxInt64)
		require.NoError(t, err)
		defer q.Close()
		series := func(name, function string) promstorage.Series {
			hints := &promstorage.SelectHints{End: math.MaxInt64, Range: 300_000, Func: function}
			set := q.Select(t.Context(), true, hints, labels.MustNewMatcher(labels.MatchEqual, "__name__", name))
			require.True(t, set.Next())
			return set.At()
		}
		require.Zero(t, countTrueHints(t, series("dense", "last_over_time")), "its result would show the layout")
		dense, sparse := series("dense", "rate"), series("sparse", "rate")
		for _, s := range []promstorage.Series{dense, querier.Overlay(dense, sparse), querier.Overlay(sparse, dense)} {
			require.Positive(t, countTrueHints(t, s))
		}
		// Without most hints, each step compares all buckets of all samples in its window.
		for _, function := range []string{"rate", "increase", "irate", "resets"} {
			require.Greater(t, countTrueHints(t, series("late", function)), streamSamples*3/4, function)
		}
	})
}

// countTrueHints returns the number of histograms in s with the hint that there is no reset. It fails
// the test if there is one after all.
func countTrueHints(t *testing.T, s promstorage.Series) (n int) {
	t.Helper()
	var previous *histogram.FloatHistogram
	it := s.Iterator(nil)
	for it.Next() != chunkenc.ValNone {
		at, h := it.AtFloatHistogram(nil)
		if value.IsStaleNaN(h.Sum) {
			continue
		}
		_, integers := it.AtHistogram(nil) // The engine uses both methods.
		require.Equal(t, h.CounterResetHint, integers.CounterResetHint)
		if h.CounterResetHint == histogram.NotCounterReset && previous != nil {
			n++
			h.CounterResetHint = histogram.UnknownCounterReset
			require.False(t, h.DetectReset(previous), "at %d", at-base)
		}
		previous = h
	}
	require.NoError(t, it.Err())
	return n
}
