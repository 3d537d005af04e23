// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package pairs_test

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/client"
	"github.com/deucaliondb/deucalion/test/harness"
	"github.com/deucaliondb/deucalion/test/local"
)

// samplesPerRequest is the number of samples in one write request.
const samplesPerRequest = 2000

// load is the series of one sender, which writes one sample per series in each round.
type load struct {
	to     *client.Client
	v2     bool
	series []prompb.TimeSeries
}

// newLoad returns a load of n series with the given "set" label and, unless by is empty, "replica"
// label. The series are grouped by target, 100 each, or shuffled if shards is set, as from a sender
// with many shards.
func newLoad(to *client.Client, set, by string, n int, v2, shards bool, rng *rand.Rand) *load {
	l := &load{to: to, v2: v2}
	for _, target := range rng.Perm(n / 100) {
		for i := range 100 {
			ls := client.Labels("__name__", fmt.Sprintf("cost_metric_%d_total", i), "code", strconv.Itoa(i%7),
				"instance", fmt.Sprintf("host-%04d:9100", target),
				"job", "node", "region", "north-1", "set", set, "zone", fmt.Sprint("zone-", target%3))
			if by != "" {
				ls = append(ls[:5:5], prompb.Label{Name: "replica", Value: by}, ls[5], ls[6])
			}
			l.series = append(l.series, prompb.TimeSeries{Labels: ls, Samples: make([]prompb.Sample, 1)})
		}
	}
	if shards {
		rng.Shuffle(n, func(i, j int) { l.series[i], l.series[j] = l.series[j], l.series[i] })
	}
	return l
}

func (l *load) round(t *testing.T, at time.Time) {
	t.Helper()
	for i := range l.series {
		l.series[i].Samples[0] = prompb.Sample{Timestamp: at.UnixMilli(), Value: float64(at.Unix() * int64(i%100))}
	}
	for part := range slices.Chunk(l.series, samplesPerRequest) {
		if l.v2 {
			require.NoError(t, l.to.WriteStarts(t.Context(), part, func(string, int64) int64 { return 0 }))
		} else {
			require.NoError(t, l.to.Write(t.Context(), part))
		}
	}
}

// cpuTime returns the total CPU time that the nodes have used.
func cpuTime(t *testing.T, c *local.Cluster) (sum time.Duration) {
	t.Helper()
	for _, n := range c.Nodes {
		u, err := bench.ReadUsage(n.PID())
		require.NoError(t, err)
		sum += u.CPU
	}
	return sum
}

// heap returns the average live heap size of the nodes in bytes.
func heap(t *testing.T, c *local.Cluster) float64 {
	t.Helper()
	sum := 0.0
	for _, n := range c.Nodes {
		cl := n.Client()
		resp, err := cl.Get(t.Context(), "/debug/pprof/heap?gc=1&debug=1", nil)
		cl.Close()
		require.NoError(t, err)
		found := regexp.MustCompile(`# HeapAlloc = (\d+)`).FindSubmatch(resp.Body)
		require.NotNil(t, found)
		bytes, err := strconv.ParseFloat(string(found[1]), 64)
		require.NoError(t, err)
		sum += bytes
	}
	return sum / float64(len(c.Nodes))
}

// TestCost compares the CPU and memory cost of an HA pair with that of a single sender.
// DEUCALION_PAIRS_SERIES sets the number of series.
func TestCost(t *testing.T) {
	n := int(harness.Number(t, "DEUCALION_PAIRS_SERIES", 0))
	if n == 0 {
		t.Skip("DEUCALION_PAIRS_SERIES is not set")
	}
	for _, v2 := range []bool{false, true} {
		for _, shards := range []bool{false, true} {
			t.Run(fmt.Sprintf("remote write 2.0 %v, shards %v", v2, shards), func(t *testing.T) { cost(t, n, v2, shards) })
		}
	}
}

func cost(t *testing.T, n int, v2, shards bool) {
	c := start(t, "")
	nodes := harness.Clients(t, c.Nodes)
	rng := rand.New(rand.NewPCG(1, 2))
	one := newLoad(nodes[0], "one", "", n, v2, shards, rng)
	a, b := newLoad(nodes[0], "pair", "a", n, v2, shards, rng), newLoad(nodes[0], "pair", "b", n, v2, shards, rng)
	base, at := time.Now().Add(-10*time.Minute), 0
	when := func(late time.Duration) time.Time { return base.Add(time.Duration(at)*15*time.Second + late) }

	empty := heap(t, c)
	for ; at < 3; at++ {
		one.round(t, when(0))
	}
	single := heap(t, c)
	for at = 0; at < 3; at++ {
		a.round(t, when(0))
		b.round(t, when(6*time.Second))
	}
	both := heap(t, c)

	// Subtract the CPU usage of idle nodes, which dominates on a slow machine.
	const pause = 5 * time.Second
	from := cpuTime(t, c)
	time.Sleep(pause)
	idle := float64(cpuTime(t, c)-from) / float64(pause)
	measure := func(do func()) time.Duration {
		from, began := cpuTime(t, c), time.Now()
		do()
		return cpuTime(t, c) - from - time.Duration(idle*float64(time.Since(began)))
	}
	var ones, pairs []time.Duration
	for ; at < 13; at++ {
		ones = append(ones, measure(func() { one.round(t, when(0)) }))
		pairs = append(pairs, measure(func() {
			a.round(t, when(0))
			b.round(t, when(6*time.Second))
		}))
	}
	slices.Sort(ones)
	slices.Sort(pairs)
	per := func(all []time.Duration) time.Duration { return all[len(all)/2] / time.Duration(n) }
	t.Logf("idle nodes use %.3f CPUs", idle)
	t.Logf("CPU time of all nodes per series and round: single sender %s, HA pair %s (%.2fx); memory per series: %.0f and %.0f bytes",
		per(ones), per(pairs), float64(per(pairs))/float64(per(ones)), (single-empty)/float64(n), (both-single)/float64(n))
	require.Less(t, per(pairs), 2*per(ones))
}
