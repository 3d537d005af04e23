// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"math"
	"math/rand/v2"
	"testing"

	jsoniter "github.com/json-iterator/go"
	"github.com/prometheus/prometheus/util/jsonutil"
)

func TestValueFormatMatchesPrometheus(t *testing.T) {
	s := jsoniter.NewStream(jsoniter.ConfigDefault, nil, 64)
	var got []byte
	check := func(center float64) {
		for _, f := range []float64{center, -math.Nextafter(center, 0), math.Nextafter(center, math.Inf(1))} {
			s.Reset(nil)
			jsonutil.MarshalFloat(f, s)
			got = append(appendValue(append(got[:0], '"'), f), '"')
			if string(got) != string(s.Buffer()) {
				t.Fatalf("%b: got %s, want %s", f, got, s.Buffer())
			}
		}
	}
	check(math.NaN())
	for exponent := -1100; exponent < 1100; exponent++ {
		check(math.Ldexp(1, exponent))
		check(math.Pow10(exponent))
	}
	r := rand.New(rand.NewPCG(1, 0))
	for range 100_000 {
		check(math.Ldexp(1+r.Float64(), r.IntN(80)-25))
		short := float64(r.Uint64() >> r.IntN(64))
		check(short / math.Pow10(r.IntN(22)))
		check(math.Ldexp(short, -r.IntN(60))) // Some lie halfway between two decimals.
	}
}

// BenchmarkValueFormat formats 1,000 values, of which half are whole numbers.
func BenchmarkValueFormat(b *testing.B) {
	rng := rand.New(rand.NewPCG(1, 2))
	var values []float64
	for range 500 {
		values = append(values, float64(rng.IntN(1e6)), 100*rng.Float64())
	}
	b.Run("own", func(b *testing.B) {
		var out []byte
		for b.Loop() {
			for _, f := range values {
				out = append(appendValue(append(out[:0], '"'), f), '"')
			}
		}
	})
	b.Run("prometheus", func(b *testing.B) {
		s := jsoniter.NewStream(jsoniter.ConfigDefault, nil, 64)
		for b.Loop() {
			for _, f := range values {
				s.Reset(nil)
				jsonutil.MarshalFloat(f, s)
			}
		}
	})
}
