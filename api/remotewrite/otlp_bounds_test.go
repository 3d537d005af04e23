// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite_test

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pcommon"
	"go.opentelemetry.io/collector/pdata/pmetric"

	"github.com/deucaliondb/deucalion/api/remotewrite"
)

// Prometheus's packages panic on labels larger than 16 MiB. Data points with oversized labels must
// be rejected, and all others stored.
func TestOTLPOversizedLabels(t *testing.T) {
	for name, size := range map[string]int{"rejected": 1<<20 + 1, "panic": 16<<20 + 1} {
		t.Run(name, func(t *testing.T) {
			long := strings.Repeat("x", size)
			for place, bad := range map[string]func(md pmetric.Metrics, m resource){
				"value": func(_ pmetric.Metrics, m resource) { m.gauge("bad", 0, 1, "a", long) },
				"name":  func(_ pmetric.Metrics, m resource) { m.gauge("bad", 0, 1, long, "a") },
				"metric": func(_ pmetric.Metrics, m resource) {
					m.gauge(long, 0, 1)
				},
				"unit": func(_ pmetric.Metrics, m resource) {
					m.gauge("bad", 0, 1)
					m.list.At(m.list.Len() - 1).SetUnit(long)
				},
				"scope": func(md pmetric.Metrics, _ resource) {
					other := newResource("service.name", "x", "host", "h")
					other.gauge("bad", 0, 1)
					scope := other.md.ResourceMetrics().At(0).ScopeMetrics().At(0).Scope()
					scope.SetName("library")
					scope.Attributes().PutStr("b", long)
					other.md.ResourceMetrics().MoveAndAppendTo(md.ResourceMetrics())
				},
				"resource": func(md pmetric.Metrics, _ resource) {
					other := newResource("service.name", "bad", "a", long)
					other.gauge("bad", 0, 1)
					other.md.ResourceMetrics().MoveAndAppendTo(md.ResourceMetrics())
				},
			} {
				t.Run(place, func(t *testing.T) {
					r := newReceiver(t, func(c *remotewrite.Config) {
						c.MaxBodyBytes = 64 << 20
						c.Translation = func() config.OTLPConfig {
							o := config.DefaultOTLPConfig
							o.PromoteResourceAttributes, o.PromoteScopeMetadata = []string{"a"}, true
							return o
						}
					})
					m := newResource("service.name", "x", "host", "h")
					m.gauge("good1", 0, 1)
					bad(m.md, m)
					m.gauge("good2", 0, 1)
					last := newResource("service.name", "y", "host", "h")
					last.gauge("good3", 0, 1)
					last.md.ResourceMetrics().MoveAndAppendTo(m.md.ResourceMetrics())
					rejected, why := r.export(t, m.md, typeV1).partial(t)
					require.Equal(t, 1, rejected, why)
					require.Less(t, len(why), 4096)
					got := r.dump(t)
					for _, part := range []string{"good1", "good2", "good3", `"target_info", host="h", job="x"`, `"target_info", host="h", job="y"`} {
						require.Contains(t, got, part)
					}
				})
			}
		})
	}
}

// Lists nested hundreds of thousands deep would overflow the stack and crash the process.
func TestOTLPNestedAttributes(t *testing.T) {
	r := newReceiver(t, nil)
	for contentType, want := range map[string]struct {
		accepted int // levels
		refusal  string
	}{typeV1: {40, "max recursion depth"}, typeJSON: {100, "attributes nest too deeply"}} {
		nest := func(levels int) pmetric.Metrics {
			m := newResource()
			m.gauge("nested", 0, 1)
			v := m.list.At(0).Gauge().DataPoints().At(0).Attributes().PutEmpty("a")
			for range levels {
				v = v.SetEmptySlice().AppendEmpty()
			}
			v.SetStr(`"[{`)
			return m.md
		}
		a := r.export(t, nest(20_000), contentType)
		require.Equal(t, 400, a.code)
		require.Contains(t, a.text, want.refusal)
		rejected, why := r.export(t, nest(want.accepted), contentType).partial(t)
		require.Zero(t, rejected, why)
	}
}

// A device without a clock sends timestamps from 1970 along with correct ones. target_info must not
// be generated for all the years in between.
func TestOTLPTimesFarApart(t *testing.T) {
	r := newReceiver(t, nil)
	m := newResource("service.name", "x", "host", "h")
	m.gauge("good", 0, 1)
	m.gauge("old", 0, 1)
	m.list.At(1).Gauge().DataPoints().At(0).SetTimestamp(pcommon.Timestamp(time.Second))
	m.gauge("new", 0, 1)
	m.list.At(2).Gauge().DataPoints().At(0).SetTimestamp(math.MaxInt64)
	rejected, why := r.export(t, m.md, typeV1).partial(t)
	require.Equal(t, 2, rejected, why)
	require.Contains(t, why, "1 out_of_bounds, 1 too_old")
	require.Equal(t, `{__name__="good", job="x"} 0 1
{__name__="target_info", host="h", job="x"} 0 1
`, r.dump(t))
}

// These histograms must not become part of the sum of their series.
func TestOTLPAbsurdDeltaHistograms(t *testing.T) {
	r := newReceiver(t, func(c *remotewrite.Config) { c.ConvertDelta = true })
	send := func(ms int64, change func(p pmetric.ExponentialHistogramDataPoint)) (int, string) {
		m := newResource()
		h := m.add("h").SetEmptyExponentialHistogram()
		h.SetAggregationTemporality(pmetric.AggregationTemporalityDelta)
		p := h.DataPoints().AppendEmpty()
		p.SetTimestamp(stamp(ms))
		p.SetCount(1)
		p.Positive().BucketCounts().FromRaw([]uint64{1})
		change(p)
		m.gauge("good", ms, 1)
		return r.export(t, m.md, typeV1).partial(t)
	}
	good := func(pmetric.ExponentialHistogramDataPoint) {}
	for i, bad := range []func(p pmetric.ExponentialHistogramDataPoint){
		func(p pmetric.ExponentialHistogramDataPoint) { p.SetScale(math.MaxInt32) },
		func(p pmetric.ExponentialHistogramDataPoint) { p.SetScale(math.MinInt32) },
		func(p pmetric.ExponentialHistogramDataPoint) { p.SetZeroThreshold(math.NaN()) },
		func(p pmetric.ExponentialHistogramDataPoint) { p.SetZeroThreshold(math.Inf(1)) },
		func(p pmetric.ExponentialHistogramDataPoint) { p.Positive().SetOffset(math.MinInt32) },
		func(p pmetric.ExponentialHistogramDataPoint) { p.Negative().SetOffset(math.MaxInt32) },
	} {
		rejected, why := send(int64(2*i), good)
		require.Zero(t, rejected, why)
		rejected, why = send(int64(2*i+1), bad)
		require.Equal(t, 1, rejected, why)
		require.Contains(t, why, `metric "h": scale`)
	}
	require.Contains(t, r.dump(t), `{__name__="h"} 10 histogram count 6`)
}
