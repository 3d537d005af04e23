// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite_test

import (
	"errors"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/config"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pcommon"
	"go.opentelemetry.io/collector/pdata/pmetric"

	"github.com/deucaliondb/deucalion/api/remotewrite"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// event adds a delta of 1 without a start timestamp.
func (r resource) event(name string, micros int) pmetric.NumberDataPoint {
	p := r.delta(name, 0, 0, 1)
	p.SetStartTimestamp(0)
	p.SetTimestamp(stamp(0) + pcommon.Timestamp(1000*micros))
	return p
}

// sendEvents sends one request with events of a_total.
func (c *deltaCluster) sendEvents(t *testing.T, micros ...int) response {
	m := newResource()
	for _, at := range micros {
		m.event("a", at)
	}
	return c.nodes[0].export(t, m.md, typeV1)
}

// total returns the newest value of a_total.
func (c *deltaCluster) total(t *testing.T) int {
	sums := c.sums(t)
	n, err := strconv.Atoi(strings.Fields(sums[len(sums)-1])[1])
	require.NoError(t, err)
	return n
}

func TestDeltasOfOneMillisecondInOneRequest(t *testing.T) {
	for _, replicas := range [][]string{{""}, {"x", "y"}} {
		c := newDeltaCluster(t, entry.Settings{MinVersion: entry.Level, ReplicaLabels: "replica"}, nil)
		m := newResource()
		for _, v := range []float64{1, 2, 3, 3} {
			for _, replica := range replicas {
				m.delta("a", 0, 1000, v).Attributes().PutStr("replica", replica)
			}
		}
		for _, leader := range []int32{0, 0, 1} {
			c.elect(leader)
			c.nodes[2].export(t, m.md, typeV1).accepted(t)
			require.Equal(t, []string{"1000 9"}, c.sums(t))
		}
	}
}

func TestDeltaHistogramsOfOneMillisecond(t *testing.T) {
	settings := config.DefaultOTLPConfig
	r := newReceiver(t, func(c *remotewrite.Config) {
		c.ConvertDelta, c.Translation = true, func() config.OTLPConfig { return settings }
	})
	send := func(nanos pcommon.Timestamp, secondBound float64) response {
		m := newResource()
		m.histogram("h", 0, 4, 1)
		m.histogram("h", 0, 3, 2)
		for _, metric := range m.list.All() {
			metric.Histogram().SetAggregationTemporality(pmetric.AggregationTemporalityDelta)
			metric.Histogram().DataPoints().At(0).SetStartTimestamp(stamp(-1000))
			metric.Histogram().DataPoints().At(0).SetTimestamp(stamp(0) + nanos)
		}
		m.list.At(1).Histogram().DataPoints().At(0).ExplicitBounds().SetAt(0, secondBound)
		return r.export(t, m.md, typeV1)
	}
	for _, nanos := range []pcommon.Timestamp{10, 20, 10, 20} {
		send(nanos, 1).accepted(t)
	}
	require.Equal(t, 400, send(15, 1).code, "equal values at another nanosecond are no retry")
	for _, want := range []string{`le="1"} 0 7`, `le="+Inf"} 0 10`, `le="1"} 1 14`, `le="+Inf"} 1 20`} {
		require.Contains(t, r.dump(t), want+"\n")
	}
	require.NotContains(t, r.dump(t), "} 2 ")

	settings.ConvertHistogramsToNHCB = true
	rejected, why := send(0, 5).partial(t)
	require.Equal(t, 1, rejected)
	require.Contains(t, why, "same type and bounds")
}

func TestDeltasOfOneMillisecondInSeveralRequests(t *testing.T) {
	c := newDeltaCluster(t, entry.Settings{}, nil)
	for range 2 {
		for _, micros := range []int{0, 50, 100, 150, 200, 250, 300, 350, 400, 1450, 50_000} {
			c.sendEvents(t, micros).accepted(t)
		}
		require.Equal(t, 11, c.total(t))
	}
	c.sendEvents(t, 50_000, 50_002).accepted(t) // A retry and a new event.
	require.Contains(t, c.sendEvents(t, 50_001).text, "send each series in order")
	c.elect(1)
	for _, micros := range []int{50_002, 50_003} {
		require.Contains(t, c.sendEvents(t, micros).text, "lost unless it is a retry")
	}
	require.Equal(t, []string{"9 10", "50 11", "51 12"}, c.sums(t)[9:])
}

func TestDeltasOfOneMillisecondFromOneReplica(t *testing.T) {
	c := newDeltaCluster(t, entry.Settings{MinVersion: entry.Level, ReplicaLabels: "replica"}, nil)
	for micros, code := range []int{200, 400} {
		m := newResource()
		m.event("a", micros).Attributes().PutStr("replica", "x")
		require.Equal(t, code, c.nodes[0].export(t, m.md, typeV1).code)
		require.Equal(t, []string{"0 1"}, c.sums(t), "only the acknowledged event is counted")
	}
}

func TestDeltasShiftByAtMostOneSecond(t *testing.T) {
	c := newDeltaCluster(t, entry.Settings{}, nil)
	for i := range 1002 {
		c.sendEvents(t, i).accepted(t)
	}
	require.Contains(t, c.sendEvents(t, 1002).text, "fewer requests")
	c.sendEvents(t, 2000).accepted(t)
	require.Equal(t, 1003, c.total(t))
}

func TestRecentDeltasAreBounded(t *testing.T) {
	c := newDeltaCluster(t, entry.Settings{}, nil)
	c.sendEvents(t, 0).accepted(t)
	for generation, code := range []int{200, 400} {
		m := newResource()
		for i := range remotewrite.GenerationSize {
			m.event("b", generation*remotewrite.GenerationSize+i)
		}
		c.nodes[0].export(t, m.md, typeV1).accepted(t)
		require.Equal(t, code, c.sendEvents(t, 0).code)
	}
	require.Equal(t, 1, c.total(t))
}

// Events are reordered and resent, while leaders change and commits time out. Each one is counted
// at most once, and it is acknowledged only if it has been counted.
func TestDeltaEventsUnderFaults(t *testing.T) {
	c := newDeltaCluster(t, entry.Settings{}, nil)
	c.sendEvents(t, -5000).accepted(t)
	random := rand.New(rand.NewPCG(1, 2))
	counted, total := map[int]int{}, 1
	for step := range 600 {
		switch random.IntN(15) {
		case 0:
			c.elect(random.Int32N(3))
		case 1:
			c.onSums = func([]byte) error { return errors.New("lost") }
		case 2:
			c.onSums = func(data []byte) error {
				_, err := c.Node.Propose(t.Context(), data)
				return errors.Join(err, errors.New("timeout"))
			}
		}
		micros := 400 * (step + random.IntN(4))
		code := c.sendEvents(t, micros).code
		rise := c.total(t) - total
		total += rise
		counted[micros] += rise
		require.LessOrEqual(t, counted[micros], 1, "step %d", step)
		if code == 200 {
			require.Equal(t, 1, counted[micros], "step %d", step)
		}
	}
	require.Greater(t, total, 200)
}

func TestDeltaMarkInDescriptionOfGauge(t *testing.T) {
	r, m := newReceiver(t, nil), newResource()
	m.gauge("g", 0, 5)
	m.gauge("g", 1000, 3)
	for _, metric := range m.list.All() {
		metric.SetDescription("\xffdelta")
	}
	r.export(t, m.md, typeV1).accepted(t)
	require.Contains(t, r.dump(t), "{__name__=\"g\"} 0 5\n{__name__=\"g\"} 1000 3\n", "the values must not be summed")
}
