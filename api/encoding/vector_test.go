// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package encoding

import (
	"math"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	v1 "github.com/prometheus/prometheus/web/api/v1"
	"github.com/stretchr/testify/require"
)

// A vector is encoded to the same bytes as in Prometheus.
func TestVectorEncoding(t *testing.T) {
	metric := labels.FromStrings("a", "\x01\"<é", "result", `"result":[`)
	histograms := []*histogram.FloatHistogram{
		{}, tsdbutil.GenerateTestFloatHistogram(1), tsdbutil.GenerateTestCustomBucketsFloatHistogram(2),
	}
	vector := promql.Vector{{}}
	for _, at := range []int64{0, 5, -50, 999, 1_700_000_000_000, 1_700_000_000_120, math.MaxInt64, math.MinInt64 + 1} {
		for _, f := range []float64{0, -1.5, 1e21, math.NaN(), math.Inf(-1)} {
			vector = append(vector, promql.Sample{Metric: metric, T: at, F: f})
		}
		for _, h := range histograms {
			vector = append(vector, promql.Sample{Metric: metric, T: at, H: h})
		}
	}
	for _, result := range []promql.Vector{{}, vector[:1], vector} {
		data := &v1.QueryData{ResultType: parser.ValueTypeVector, Result: result}
		want, got := encodeBothWays(t, &v1.Response{Data: data, Warnings: []string{`"result":[`}})
		require.Equal(t, want, got)
	}
}

func BenchmarkVectorEncoding(b *testing.B) {
	metric := labels.FromStrings("__name__", "node_cpu_seconds_total", "instance", "host-17:9100", "job", "node", "mode", "idle")
	var vector promql.Vector
	for i := range 1000 {
		vector = append(vector, promql.Sample{Metric: metric, T: 1_700_000_000_120, F: float64(i) / 7})
	}
	resp := &v1.Response{Status: "success", Data: &v1.QueryData{ResultType: parser.ValueTypeVector, Result: vector}}
	for name, codec := range map[string]v1.Codec{"own": Codec{}, "prometheus": v1.JSONCodec{}} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				body, err := codec.Encode(resp)
				require.NoError(b, err)
				recycleResponseBuffer(body)
			}
		})
	}
}
