// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage"
)

// mixedPayload returns an append with every section of samples, and runs of random lengths.
func mixedPayload(t *testing.T, rng *rand.Rand, floats, histograms int) []byte {
	e := Append{Series: []record.RefSeries{{Labels: labels.FromStrings("s", "a")}}, Claim: WriteOptions{Owner: "o"}}
	for _, s := range []*Samples{&e.Known, &e.Fresh} {
		var at, start int64
		add := func(x storage.Sample) {
			at++
			if rng.IntN(floats/10) == 0 {
				at += 7
				start = rng.Int64N(3)
			}
			x.T, x.ST = at, start
			s.Add(chunks.HeadSeriesRef(0), x)
		}
		for range floats {
			add(storage.Sample{V: float64(rng.IntN(1000))})
		}
		for i := range int64(histograms) {
			add(storage.Sample{H: tsdbutil.GenerateTestHistogram(i)})
			add(storage.Sample{FH: tsdbutil.GenerateTestFloatHistogram(i)})
			add(storage.Sample{H: tsdbutil.GenerateTestCustomBucketsHistogram(i)})
			add(storage.Sample{FH: tsdbutil.GenerateTestCustomBucketsFloatHistogram(i)})
		}
		s.Exemplars = []record.RefExemplar{{T: 1, Labels: labels.FromStrings("l", "v")}}
	}
	_, p, err := Open(e.Encode())
	require.NoError(t, err)
	return p
}

func sameRef(ref chunks.HeadSeriesRef) chunks.HeadSeriesRef { return ref }

func TestStreamEqualsDecode(t *testing.T) {
	p := mixedPayload(t, rand.New(rand.NewPCG(1, 2)), 40_001, 2000)
	var whole, piece, joined Append
	require.NoError(t, whole.Decode(p))
	require.NoError(t, piece.Stream(p, func() bool {
		require.Less(t, piece.SampleBytes(), pieceBytes+1000)
		require.Equal(t, whole.Series, piece.Series)
		joined.Known.addAll(&piece.Known, sameRef)
		joined.Fresh.addAll(&piece.Fresh, sameRef)
		return true
	}))
	require.Equal(t, whole.Known, joined.Known)
	require.Equal(t, whole.Fresh, joined.Fresh)
	require.NoError(t, piece.Check(p))
}

// The leader streams a large entry, and must reject all that would stop the nodes.
func TestStreamRejectsWhatDecodeRejects(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	for _, test := range []struct{ floats, histograms, runs int }{{21, 1, 20_000}, {20_001, 0, 200}} {
		valid := mixedPayload(t, rng, test.floats, test.histograms)
		var e Append
		for range test.runs {
			p := slices.Clone(valid)
			at := rng.IntN(1 + rng.IntN(len(p)))
			if test.histograms == 0 {
				at %= 100 // The runs precede the values.
			}
			p[at] = byte(rng.IntN(256))
			want := e.Decode(p)
			got := e.Stream(p, func() bool { return true })
			if want == nil {
				require.NoError(t, got, "byte %d", at)
			} else {
				require.ErrorIs(t, got, ErrFormat, "byte %d", at)
			}
		}
	}
}
