// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
)

// randomChunk returns a chunk of n samples that exercises all sizes of timestamp and value deltas.
func randomChunk(t testing.TB, r *rand.Rand, n int) *chunkenc.XORChunk {
	c := chunkenc.NewXORChunk()
	a, err := c.Appender()
	require.NoError(t, err)
	at, v, regular, same := r.Int64N(1<<42)-1<<41, r.Float64(), r.IntN(3) > 0, r.IntN(4)
	changeEvery := []int{1, 1, 10, 200}[r.IntN(4)]
	for range n {
		a.Append(0, at, v)
		if r.IntN(changeEvery) > 0 {
			at += 15_000
			continue
		}
		if at += 15_000; !regular && r.IntN(3) == 0 {
			at += r.Int64N(1 << r.IntN(45))
		}
		switch r.IntN(6) {
		case 0:
			v = math.Float64frombits(r.Uint64())
		case 1:
			v = r.NormFloat64()
		case 2, 3:
			v += float64(r.IntN(1 + same*100))
		}
	}
	return c
}

// xorIterator returns the same samples as chunkenc's iterator for any sequence of Next and Seek
// calls, and fails on a truncated chunk.
func TestXORIterator(t *testing.T) {
	f := &xorIterator{}
	for seed := range uint64(20_000) {
		r := rand.New(rand.NewPCG(seed, 1))
		c := randomChunk(t, r, r.IntN(130))
		if size := len(c.Bytes()); size > 2 {
			f.reset(c.Bytes()[:2+r.IntN(size-2)])
			for f.Next() != chunkenc.ValNone {
				require.LessOrEqual(t, f.read, c.NumSamples())
			}
			require.Error(t, f.Err())
		}
		want := c.Iterator(nil)
		f.reset(c.Bytes())
		for vt := chunkenc.ValFloat; vt != chunkenc.ValNone; {
			if r.IntN(5) == 0 {
				at := int64(math.MinInt64)
				if f.at >= 0 {
					at = want.AtT() + r.Int64N(1<<r.IntN(30))
				}
				vt = want.Seek(at)
				require.Equal(t, vt, f.Seek(at), seed)
			} else {
				vt = want.Next()
				require.Equal(t, vt, f.Next(), seed)
			}
			if vt != chunkenc.ValNone {
				at, v := want.At()
				gotAt, got := f.At()
				require.Equal(t, at, gotAt, seed)
				require.Equal(t, math.Float64bits(v), math.Float64bits(got), seed)
			}
		}
		require.Equal(t, want.Err(), f.Err(), seed)
	}
}

func BenchmarkFloats(b *testing.B) {
	c := chunkenc.NewXORChunk()
	a, err := c.Appender()
	require.NoError(b, err)
	r := rand.New(rand.NewPCG(1, 1))
	v := 0.0
	for i := range int64(120) {
		v += float64(r.IntN(100))
		a.Append(0, i*15_000+r.Int64N(3), v)
	}
	for name, it := range map[string]chunkenc.Iterator{"chunkenc": c.Iterator(nil), "own": &xorIterator{}} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if f, ok := it.(*xorIterator); ok {
					f.reset(c.Bytes())
				} else {
					it = c.Iterator(it)
				}
				for it.Next() != chunkenc.ValNone {
					it.At()
				}
			}
		})
	}
}
