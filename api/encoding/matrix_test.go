// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package encoding

import (
	"crypto/sha256"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	v1 "github.com/prometheus/prometheus/web/api/v1"
	"github.com/stretchr/testify/require"
)

// A matrix is encoded to the same bytes as in Prometheus.
func TestMatrixEncoding(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 0))
	special := []float64{0, math.Copysign(0, -1), math.NaN(), math.Inf(1), math.Inf(-1), 1e15, 1e15 - 1, -1e21, 1e-7, 1 << 62, math.MaxFloat64}
	for round := range 48 {
		var m promql.Matrix
		for range 1 + r.IntN(40) {
			// In every second round, escaping makes the labels far larger than estimated.
			s := promql.Series{Metric: labels.FromStrings("a", strings.Repeat("\x01\"<é", round%2*r.IntN(20_000)), "result", `"result":[`)}
			at := []int64{1_700_000_000_000, 1_700_000_000_050, -5000, math.MinInt64 + 1}[r.IntN(4)]
			for range r.IntN([]int{2500, 20}[round/24]) {
				at += 1000 * (1 + r.Int64N(500)/499)
				v := []float64{r.NormFloat64(), float64(r.IntN(1e9) - 1e6), special[r.IntN(len(special))]}[r.IntN(3)]
				s.Floats = append(s.Floats, promql.FPoint{T: at, F: v})
			}
			if r.IntN(10) == 0 {
				s.Histograms = []promql.HPoint{{T: at + 1, H: tsdbutil.GenerateTestFloatHistogram(1)}}
			}
			if r.IntN(5) == 0 {
				s.Floats = nil
				for i := range r.Int64N(20) {
					h := tsdbutil.GenerateTestFloatHistogram(i).Mul(r.NormFloat64())
					h.Schema, h.PositiveBuckets[r.IntN(4)] = r.Int32N(3), 0
					h = []*histogram.FloatHistogram{h, h, {}, tsdbutil.GenerateTestCustomBucketsFloatHistogram(i)}[r.IntN(4)]
					s.Histograms = append(s.Histograms, promql.HPoint{T: at + 2 + i, H: h})
				}
			}
			m = append(m, s)
		}
		resp := &v1.Response{Status: "success", Data: &v1.QueryData{ResultType: parser.ValueTypeMatrix, Result: m}, Warnings: []string{`"result":[`}}
		want, err := v1.JSONCodec{}.Encode(resp)
		require.NoError(t, err)
		got, err := Codec{}.Encode(resp)
		require.NoError(t, err)
		require.Equal(t, sha256.Sum256(want), sha256.Sum256(got), "round %d", round)
		recycleResponseBuffer(got)
	}
}
