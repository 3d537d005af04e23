// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package encoding

import (
	"math"
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/prometheus/prometheus/promql"
	v1 "github.com/prometheus/prometheus/web/api/v1"
	"github.com/stretchr/testify/require"
)

func TestValueFormatMatchesPrometheus(t *testing.T) {
	var got []byte
	check := func(center float64) {
		for _, f := range []float64{center, -math.Nextafter(center, 0), math.Nextafter(center, math.Inf(1))} {
			want, err := v1.JSONCodec{}.Encode(&v1.Response{Data: promql.FPoint{F: f}})
			require.NoError(t, err)
			got = append(appendQuotedValue(append(got[:0], `{"status":"","data":[0,`...), f), "]}"...)
			if string(got) != string(want) {
				t.Fatalf("%b: got %s, want %s", f, got, want)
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
				out = append(AppendValue(append(out[:0], '"'), f), '"')
			}
		}
	})
	b.Run("prometheus", func(b *testing.B) {
		var out []byte
		for b.Loop() {
			for _, f := range values {
				out = append(strconv.AppendFloat(append(out[:0], '"'), f, 'f', -1, 64), '"')
			}
		}
	})
}
