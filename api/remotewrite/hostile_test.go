// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite_test

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api/remotewrite"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/solo"
)

// FuzzHostileWrites sends requests that no client library would produce: histograms with absurd
// spans, counts and bounds, extreme timestamps, and invalid labels. The samples that are accepted
// are applied, flushed, compacted and queried. A panic or an infinite loop in any of these steps
// would take down every node in turn.
func FuzzHostileWrites(f *testing.F) {
	for seed := range uint64(20) {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, seed uint64) {
		node := solo.New(t, entry.Settings{MaxExemplars: 1000}, storage.Options{Manual: true})
		r := newReceiver(t, func(c *remotewrite.Config) { c.FSM, c.Proposer = node.FSM, node })
		g := hostile{rand.New(rand.NewPCG(seed, 0))}
		for range 4 {
			for range 50 {
				a := r.post(snappy.Encode(nil, marshal(t, g.request())))
				require.Contains(t, []int{200, 204, 400}, a.code, a.text)
			}
			node.FSM.Storage().Freeze()
			for _, do := range []func() (bool, error){node.FSM.Storage().FlushOne, node.FSM.Storage().CompactOne} {
				for more := true; more; {
					var err error
					more, err = do()
					require.NoError(t, err)
				}
			}
		}
		engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1e6, Timeout: time.Minute, Parser: parser.NewParser(parser.Options{EnableExperimentalFunctions: true})})
		for _, expr := range []string{
			`{__name__=~".+"}`, `rate({__name__=~".+"}[1h])`, `sum({__name__=~".+"})`, `histogram_quantile(0.9, {__name__=~".+"})`,
			`sum_over_time({__name__=~".+"}[1h])`, `avg({__name__=~".+"}) / 3`, `resets({__name__=~".+"}[1h])`,
		} {
			q, err := engine.NewRangeQuery(t.Context(), node.FSM, nil, expr, now.Add(-time.Minute), now.Add(time.Minute), 10*time.Second)
			require.NoError(t, err)
			if err := q.Exec(t.Context()).Err; err != nil {
				// This is how the engine reports a panic.
				require.NotContains(t, err.Error(), "unexpected error", expr)
			}
			q.Close()
		}
	})
}

type hostile struct{ *rand.Rand }

func pick[T any](g hostile, from ...T) T { return from[g.IntN(len(from))] }

func (g hostile) float() float64 {
	return pick(g, 0, 1, -1, 3, 1e300, math.MaxFloat64, math.SmallestNonzeroFloat64, math.Inf(1), math.Inf(-1), math.NaN(), g.NormFloat64())
}

func (g hostile) time() int64 {
	if g.IntN(8) > 0 {
		return now.UnixMilli() + int64(g.IntN(60_000)) - 30_000
	}
	return pick(g, 0, math.MinInt64, math.MaxInt64, math.MinInt64+1, -1, now.UnixMilli()+time.Hour.Milliseconds())
}

func (g hostile) text() string {
	return pick(g, "", "a", "b", "le", "__name__", "job", "\xff", "a b", "ü", "\x00")
}

func (g hostile) spans() (out []prompb.BucketSpan, buckets int) {
	for range g.IntN(4) {
		length := pick[uint32](g, 0, 1, 2, 3, 5)
		buckets += int(length)
		if g.IntN(20) == 0 {
			length = pick[uint32](g, math.MaxUint32, math.MaxInt32, 1<<20)
		}
		out = append(out, prompb.BucketSpan{Offset: pick[int32](g, 0, 0, 0, 1, 2, -1, 100, 1<<20, math.MaxInt32, math.MinInt32), Length: length})
	}
	return out, buckets + pick(g, 0, 0, 0, 0, 0, 0, 0, 0, 1, -buckets)
}

func (g hostile) histogram() prompb.Histogram {
	h := prompb.Histogram{
		Schema: pick[int32](g, 0, 0, 3, -4, 8, -53, -53, 9, 52, -5, math.MaxInt32, math.MinInt32), Sum: g.float(), Timestamp: g.time(),
		ZeroThreshold: pick(g, 0, 0, 1e-128, 0.1, g.float()), ResetHint: prompb.Histogram_ResetHint(g.IntN(5)),
	}
	var positive, negative int
	h.PositiveSpans, positive = g.spans()
	if h.Schema != -53 || g.IntN(10) == 0 {
		h.NegativeSpans, negative = g.spans()
	}
	if h.Schema == -53 || g.IntN(20) == 0 {
		for range positive + pick(g, 0, 0, -1, 1) {
			h.CustomValues = append(h.CustomValues, g.float())
		}
		if g.IntN(4) > 0 {
			slices.Sort(h.CustomValues)
			h.CustomValues = slices.Compact(h.CustomValues)
		}
	}
	if g.IntN(2) == 0 {
		count := 0.0
		for i := range positive + negative {
			v := pick(g, 0, 1, 2, 1e15, g.float())
			if i < positive {
				h.PositiveCounts = append(h.PositiveCounts, v)
			} else {
				h.NegativeCounts = append(h.NegativeCounts, v)
			}
			count += v
		}
		h.Count = &prompb.Histogram_CountFloat{CountFloat: pick(g, count, count, count, g.float())}
		h.ZeroCount = &prompb.Histogram_ZeroCountFloat{ZeroCountFloat: 0}
		return h
	}
	count, last := int64(0), int64(0)
	for i := range positive + negative {
		if i == positive {
			last = 0
		}
		delta := pick[int64](g, 0, 1, 2, 5, -last, math.MaxInt64, math.MinInt64)
		last += delta
		count += last
		if i < positive {
			h.PositiveDeltas = append(h.PositiveDeltas, delta)
		} else {
			h.NegativeDeltas = append(h.NegativeDeltas, delta)
		}
	}
	h.Count = &prompb.Histogram_CountInt{CountInt: pick(g, uint64(count), uint64(count), uint64(count), math.MaxUint64)}
	h.ZeroCount = &prompb.Histogram_ZeroCountInt{ZeroCountInt: 0}
	return h
}

func (g hostile) request() *prompb.WriteRequest {
	w := &prompb.WriteRequest{}
	for range 1 + g.IntN(3) {
		ts := prompb.TimeSeries{Labels: pbLabels("__name__", pick(g, "a", "b", "c", g.text()))}
		if g.IntN(4) == 0 {
			ts.Labels = append(ts.Labels, prompb.Label{Name: g.text(), Value: g.text()})
		}
		for range g.IntN(3) {
			ts.Samples = append(ts.Samples, prompb.Sample{Timestamp: g.time(), Value: g.float()})
		}
		for range g.IntN(4) {
			ts.Histograms = append(ts.Histograms, g.histogram())
		}
		if g.IntN(4) == 0 {
			ts.Exemplars = append(ts.Exemplars, prompb.Exemplar{Labels: pbLabels(g.text(), g.text()), Value: g.float(), Timestamp: g.time()})
		}
		w.Timeseries = append(w.Timeseries, ts)
	}
	return w
}
