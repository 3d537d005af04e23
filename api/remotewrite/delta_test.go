// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite_test

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pmetric"

	"github.com/deucaliondb/deucalion/api/remotewrite"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

func (r resource) delta(name string, from, to int64, v float64) pmetric.NumberDataPoint {
	m := r.add(name)
	m.SetDescription("Help.")
	s := m.SetEmptySum()
	s.SetIsMonotonic(true)
	s.SetAggregationTemporality(pmetric.AggregationTemporalityDelta)
	p := s.DataPoints().AppendEmpty()
	p.SetStartTimestamp(stamp(from))
	p.SetTimestamp(stamp(to))
	p.SetDoubleValue(v)
	return p
}

// accepted requires that no data point was rejected.
func (a response) accepted(t *testing.T) {
	t.Helper()
	rejected, why := a.partial(t)
	require.Zero(t, rejected, why)
}

// histogramAt returns the sample of the series h.
func (r *receiver) histogramAt(t *testing.T, ms int64) *histogram.Histogram {
	t.Helper()
	x, found, err := r.FSM.Storage().Lookup(nil, labels.FromStrings("__name__", "h"), now.UnixMilli()+ms)
	require.NoError(t, err)
	require.True(t, found)
	return x.H
}

func TestDeltaSums(t *testing.T) {
	c := newDeltaCluster(t, entry.Settings{OutOfOrderWindow: time.Hour}, func(cfg *remotewrite.Config) { cfg.ZeroSamples = true })
	m := newResource()
	m.delta("a", 10, 20, 2)
	m.delta("a", 0, 10, 1)  // out of order within the request
	m.delta("a", 10, 20, 2) // equal, as after the removal of an attribute
	m.delta("a", 30, 30, 4) // two events in one millisecond
	m.delta("a", 30, 30, 4)
	m.delta("a", 30, 40, 0).SetFlags(pmetric.DefaultDataPointFlags.WithNoRecordedValue(true))
	m.delta("a", 50, 60, 5) // after a pause, which must not cause a zero sample
	m.delta("a", 60, 70, math.Inf(1))
	m.delta("a", 70, 80, 3)
	for range 2 {
		c.nodes[0].export(t, m.md, typeV1).accepted(t)
	}
	require.Contains(t, c.send(t, 0, 15, 1).text, "1 late_delta", "even within the out-of-order window")
	require.Equal(t, []string{"0 0", "10 1", "20 5", "30 13", "60 18", "70 +Inf", "80 3"}, c.sums(t))
	require.Equal(t, []metadata.Metadata{{Type: "counter", Help: "Help."}}, c.FSM.FamilyMetadata("a_total"))
}

// Two replicas report one event per millisecond, until the first one stops.
func TestDeltasFromReplicas(t *testing.T) {
	c := newDeltaCluster(t, entry.Settings{MinVersion: entry.Level, ReplicaLabels: "replica"}, nil)
	for i, replica := range []string{"x", "y", "x", "y", "", "y", "", "y"} {
		if replica != "" {
			m := newResource()
			m.delta("a", int64(5*i), int64(5*i+10), 10).Attributes().PutStr("replica", replica)
			c.nodes[i%3].export(t, m.md, typeV1).accepted(t)
		}
	}
	require.Equal(t, []string{"10 10", "20 20", "35 30", "45 40"}, c.sums(t))
}

func TestDeltaExplicitHistograms(t *testing.T) {
	settings := config.DefaultOTLPConfig
	r := newReceiver(t, func(c *remotewrite.Config) {
		c.ConvertDelta, c.Translation = true, func() config.OTLPConfig { return settings }
	})
	send := func(ms int64, bound float64, counts ...uint64) {
		m := newResource()
		m.histogram("h", ms, counts...)
		m.list.At(0).Histogram().SetAggregationTemporality(pmetric.AggregationTemporalityDelta)
		m.list.At(0).Histogram().DataPoints().At(0).ExplicitBounds().SetAt(0, bound)
		for range 2 {
			r.export(t, m.md, typeV1).accepted(t)
		}
	}
	send(0, 1, 1, 2)
	send(1, 1, 10, 20)
	for _, want := range []string{`le="1"} 1 11`, `le="+Inf"} 1 33`, `"h_count"} 1 33`, `"h_sum"} 1 2`} {
		require.Contains(t, r.dump(t), want+"\n")
	}
	settings.ConvertHistogramsToNHCB = true
	send(2, 1, 1, 2)
	send(3, 1, 10, 20)
	require.Equal(t, "{count:33, sum:2, [-Inf,1]:11, (1,+Inf]:22}", r.histogramAt(t, 3).String())
	send(4, 5, 1, 1)
	require.Equal(t, "{count:2, sum:1, [-Inf,5]:1, (5,+Inf]:1}", r.histogramAt(t, 4).String(), "new bounds start a new sum")
}

func TestDeltaExponentialHistograms(t *testing.T) {
	r := newReceiver(t, func(c *remotewrite.Config) { c.ConvertDelta = true })
	send := func(ms int64, scale int32, buckets int) *histogram.Histogram {
		m := newResource()
		h := m.add("h").SetEmptyExponentialHistogram()
		h.SetAggregationTemporality(pmetric.AggregationTemporalityDelta)
		p := h.DataPoints().AppendEmpty()
		p.SetTimestamp(stamp(ms))
		p.SetScale(scale)
		p.SetSum(1)
		p.SetCount(uint64(buckets) + 2)
		p.SetZeroCount(1)
		p.Negative().BucketCounts().Append(1)
		p.Positive().BucketCounts().FromRaw(slices.Repeat([]uint64{1}, buckets))
		for range 2 {
			r.export(t, m.md, typeV1).accepted(t)
		}
		return r.histogramAt(t, ms)
	}
	send(0, 1, 3)
	require.Equal(t, "{count:9, sum:2, [-2,-1):2, [-1e-128,1e-128]:2, (1,2]:3, (2,4]:2}", send(1, 0, 2).String())
	wide := send(2, 0, 200)
	require.EqualValues(t, 211, wide.Count)
	require.Len(t, wide.PositiveBuckets, 100)
}
