// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package differential

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

// line returns a series of x_total with the value slope*k at the scrapes k from first to last. Its
// id decides its position in a selector's result.
func line(id, job, group int, first, last int64, slope float64) series {
	s := series{labels: labels.FromStrings("__name__", "x_total", "a", fmt.Sprintf("%03d", id), "g", strconv.Itoa(group), "job", strconv.Itoa(job))}
	for k := first; k <= last; k++ {
		s.samples = append(s.samples, storage.Sample{T: dataStart + k*interval, V: slope * float64(k)})
	}
	return s
}

// requireExact compares a range query between two offsets from dataStart, on each number of CPUs.
func requireExact(t *testing.T, store *storage.Store, e expr, from, to, step int64) {
	t.Helper()
	q := request{expr: e, start: dataStart + from, end: dataStart + to, step: step}
	want := askStock(t, store, q)
	require.NoError(t, want.err)
	for _, q.cpus = range cpuCounts {
		got := askOurs(t, store, q)
		failIf(t, compare(q, want, got), q, got, "our store")
	}
}

// The order of groups decides ties and rounding. It must be Prometheus's even if the first series
// of a group has no points, and whether the groups are accumulated together or one by one.
func TestOrderOfGroups(t *testing.T) {
	all := []series{line(0, 0, 0, 0, 0, 1)} // One sample is too few for a rate.
	for i := 1; i < 400; i++ {
		all = append(all, line(i, 0, i%200, 0, 39, 1/float64(1+i%3)))
	}
	store := openStore(t)
	write(t, store, all)
	const groups = "max by (g) (rate(x_total[1m]))"
	for _, outer := range []string{"limitk(1, %s)", "topk(1, %s)", "sum(%s)", "%s"} {
		for _, step := range []int64{minute, 700} {
			requireExact(t, store, compose(outer, groups), 0, 10*minute, step)
		}
	}
	requireExact(t, store, compose("limitk(1, %s > 0)", groups), 30*second, 30*second, minute)
}

// With churn, each part of the range has other series. That must not change the order of groups.
func TestOrderOfGroupsWithChurn(t *testing.T) {
	testseed.Run(t, func(t *testing.T, seed uint64) {
		// The first series has no rate, and only the last steps show which group comes first.
		all := []series{line(0, 0, 0, 5, 5, 1), line(1, 0, 1, 280, 300, 1), line(2, 0, 0, 0, 50, 1), line(3, 0, 1, 0, 50, 1)}
		r := newRandom(seed, 0)
		for i := range 60 {
			first := r.Int64N(200)
			all = append(all, line(len(all), 1+i%12, r.IntN(3), first, first+r.Int64N(80), 1))
		}
		store := openStore(t)
		write(t, store, all)
		for job := range 13 {
			for _, input := range []string{"%s", "(%s)", "rate(%s[1m])", "changes(%s[1m])", "sum by (g, job) (rate(%s[1m]))", "quantile_over_time(0.5, %s[1m])"} {
				e := compose("topk(1, (group by (g) (%s)))", compose(input, compose(`x_total{job="%d"}`, job)))
				requireExact(t, store, e, 0, 300*interval, 30*second)
			}
		}
	})
}

// Prometheus breaks ties among the results of an operator at random, but alike at every step.
func TestTiesGiveUnbrokenLines(t *testing.T) {
	const k, steps = 3, 300
	store := openStore(t)
	for i := range 300 {
		write(t, store, []series{line(i, 0, i%40, -10, steps, 0)})
	}
	inputs := []string{"x_total == x_total", "ceil(rate(x_total[1m]))", "sum by (g) (x_total * 2)", "x_total + fill (0) x_total", "info(x_total)"}
	for _, op := range []string{"topk", "bottomk", "limitk"} {
		for _, input := range inputs {
			for _, q := range []request{{cpus: 1}, {cpus: 2}, {cpus: 8}, {cpus: 2, memory: 4 << 20}} {
				q.expr, q.start, q.end, q.step = compose("%s(%d, %s)", op, k, input), dataStart, dataStart+(steps-1)*interval, interval
				got := askOurs(t, store, q)
				if refused(q, got.err) {
					continue
				}
				require.NoError(t, got.err, "%s", q)
				require.Equal(t, k, len(got.series), "lines of %s, method %v", q, got.method)
				require.Equal(t, k*steps, got.series.TotalSamples(), "points of %s", q)
			}
		}
	}
}
