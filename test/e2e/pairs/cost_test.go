// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package pairs_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// samplesPerRequest is the number of samples in one write request.
const samplesPerRequest = 2000

// load is the series of one sender, which writes one sample per series in each round.
type load struct {
	to       *client.Client
	v2       bool
	requests [][]prompb.TimeSeries
}

// targetSeries returns the names and extra labels of the 100 series of a target: 48 counters, and 4
// classic histograms of 13 series.
func targetSeries() (all [][]string) {
	for i := range 48 {
		all = append(all, []string{"__name__", fmt.Sprintf("cost_metric_%d_total", i), "code", strconv.Itoa(i % 7)})
	}
	for i := range 4 {
		name := fmt.Sprintf("cost_duration_%d_seconds", i)
		for _, le := range strings.Fields("0.005 0.01 0.025 0.05 0.1 0.25 0.5 1.0 2.5 10.0 +Inf") {
			all = append(all, []string{"__name__", name + "_bucket", "le", le})
		}
		all = append(all, []string{"__name__", name + "_sum"}, []string{"__name__", name + "_count"})
	}
	return all
}

// newLoad returns a load of n series with, unless by is empty, the given "replica" label. As in
// Prometheus, each series belongs to a random shard, and each shard sends in scrape order.
func newLoad(to *client.Client, by string, n int, v2 bool, shards int, rng *rand.Rand) *load {
	l := &load{to: to, v2: v2}
	queues, series := make([][]prompb.TimeSeries, shards), targetSeries()
	for _, target := range rng.Perm(n / len(series)) {
		common := []string{"instance", fmt.Sprintf("host-%04d:9100", target), "job", "node", "region", "north-1", "zone", fmt.Sprint("zone-", target%3)}
		if by != "" {
			common = append(common, "replica", by)
		}
		for _, own := range series {
			ls := client.Labels(slices.Concat(own, common)...)
			slices.SortFunc(ls, func(x, y prompb.Label) int { return strings.Compare(x.Name, y.Name) })
			q := &queues[rng.IntN(shards)]
			if *q = append(*q, prompb.TimeSeries{Labels: ls, Samples: make([]prompb.Sample, 1)}); len(*q) == samplesPerRequest {
				l.requests, *q = append(l.requests, *q), nil
			}
		}
	}
	l.requests = append(l.requests, slices.DeleteFunc(queues, func(q []prompb.TimeSeries) bool { return len(q) == 0 })...)
	return l
}

func (l *load) round(b *testing.B, at time.Time) {
	b.Helper()
	for _, part := range l.requests {
		for i := range part {
			part[i].Samples[0] = prompb.Sample{Timestamp: at.UnixMilli(), Value: float64(at.Unix() * int64(i%100))}
		}
		if l.v2 {
			require.NoError(b, l.to.WriteStarts(b.Context(), part, func(string, int64) int64 { return 0 }))
		} else {
			require.NoError(b, l.to.Write(b.Context(), part))
		}
	}
}

// cpuTime returns the total CPU time that the nodes have used.
func cpuTime(b *testing.B, c *local.Cluster) (sum time.Duration) {
	b.Helper()
	for _, n := range c.Nodes {
		u, err := bench.ReadUsage(n.PID())
		require.NoError(b, err)
		sum += u.CPU
	}
	return sum
}

// heap returns the average live heap size of the nodes in bytes.
func heap(b *testing.B, c *local.Cluster) float64 {
	b.Helper()
	sum := 0.0
	for _, n := range c.Nodes {
		cl := n.Client()
		resp, err := cl.Get(b.Context(), "/debug/pprof/heap?gc=1&debug=1", nil)
		cl.Close()
		require.NoError(b, err)
		found := regexp.MustCompile(`# HeapAlloc = (\d+)`).FindSubmatch(resp.Body)
		require.NotNil(b, found)
		bytes, err := strconv.ParseFloat(string(found[1]), 64)
		require.NoError(b, err)
		sum += bytes
	}
	return sum / float64(len(c.Nodes))
}

// BenchmarkCost compares the CPU and memory cost of an HA pair with that of a single sender.
// Run it with -benchtime=1x.
func BenchmarkCost(b *testing.B) {
	const n = 20_000 // The number of series.
	for _, v2 := range []bool{false, true} {
		for _, shards := range []int{1, 8} {
			b.Run(fmt.Sprintf("remote write 2.0 %v, shards %v", v2, shards), func(b *testing.B) { cost(b, n, v2, shards) })
		}
	}
}

// meter measures the cost of some senders on a cluster of their own.
type meter struct {
	*local.Cluster
	senders []*load
	empty   float64 // heap size before the first write
}

func newMeter(b *testing.B, firstRound time.Time, n int, v2 bool, shards int, replicas ...string) *meter {
	m := &meter{Cluster: start(b, "")}
	// Both clusters receive the writes on the leader, because forwarding has its own cost.
	leader := harness.Clients(b, []*local.Server{harness.Leader(b, m.Cluster)})[0]
	for i, by := range replicas {
		m.senders = append(m.senders, newLoad(leader, by, n, v2, shards, rand.New(rand.NewPCG(1, uint64(i)))))
	}
	m.empty = heap(b, m.Cluster)
	// Prometheus starts with one shard. Otherwise the series would be created in the order of the
	// first sender's shards, which gives that sender a locality that ends with its first resharding.
	newLoad(leader, replicas[0], n, v2, 1, rand.New(rand.NewPCG(1, 0))).round(b, firstRound.Add(-15*time.Second))
	return m
}

// round writes one scrape of each sender, 6 seconds apart.
func (m *meter) round(b *testing.B, at time.Time) {
	for i, l := range m.senders {
		l.round(b, at.Add(time.Duration(i)*6*time.Second))
	}
}

// settle waits until all nodes have applied the log.
func (m *meter) settle(b *testing.B) {
	harness.Await(b, time.Minute, "all nodes to apply the log", func(ctx context.Context) error {
		for _, n := range harness.Clients(b, m.Nodes) {
			if _, err := n.At(client.Linearizable).Query(ctx, "nothing", 0); err != nil {
				return err
			}
		}
		return nil
	})
}

// cpuDuring returns the CPU time that each cluster uses while f runs.
func cpuDuring(b *testing.B, f func(), clusters ...*local.Cluster) (used []time.Duration) {
	for _, c := range clusters {
		used = append(used, -cpuTime(b, c))
	}
	f()
	for i, c := range clusters {
		used[i] += cpuTime(b, c)
	}
	return used
}

func cost(b *testing.B, n int, v2 bool, shards int) {
	// The warm-up establishes the elections. The rounds cover two hours, so that the cost includes
	// the snapshots and the flush that the samples cause.
	const warmUp, rounds = 4, 475
	base := time.Now().Truncate(2 * time.Hour).Add(-2*time.Hour + 15*time.Second)
	meters := [2]*meter{newMeter(b, base, n, v2, shards, ""), newMeter(b, base, n, v2, shards, "a", "b")}
	// The CPU time of an idle cluster is subtracted, because it would favor the pair. It must be
	// measured at the same time: the same wakeups take about 30 % more on an otherwise idle machine.
	idle := start(b, "")
	run := func(from, to int) {
		for i := from; i < to; i++ { // Alternate, so that both see the same machine load.
			for _, m := range meters {
				m.round(b, base.Add(time.Duration(i)*15*time.Second))
			}
		}
		for _, m := range meters {
			m.settle(b)
		}
	}
	run(0, warmUp)
	// The heap is measured while few samples are in memory, because they are the same for both.
	memory := func(m *meter) float64 { return (heap(b, m.Cluster) - m.empty) / float64(n) }
	oneBytes, pairBytes := memory(meters[0]), memory(meters[1])
	used := cpuDuring(b, func() {
		run(warmUp, warmUp+rounds)
		for _, m := range meters {
			_, err := m.senders[0].to.Snapshot(b.Context()) // This flushes the memtables.
			require.NoError(b, err)
		}
	}, meters[0].Cluster, meters[1].Cluster, idle)

	cpu := func(i int) float64 { return float64(used[i]-used[2]) / float64(n*rounds) }
	b.Logf("total CPU time: single sender %s, HA pair %s (%.2fx), idle cluster %s", used[0], used[1], float64(used[1])/float64(used[0]), used[2])
	b.ReportMetric(cpu(0), "single-ns/sample")
	b.ReportMetric(cpu(1), "pair-ns/sample")
	b.ReportMetric(oneBytes, "single-B/series")
	b.ReportMetric(pairBytes, "pair-B/series")
	assert.Less(b, cpu(1), 2*cpu(0), "CPU")
	assert.Less(b, pairBytes, 2*oneBytes, "memory")
}
