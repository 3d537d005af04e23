// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sharding_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// typicalQueries are from dashboards and rules. Each reads all shards.
var typicalQueries = []string{
	`free_bytes`,
	`sum(rate(requests_total[5m]))`,
	`sum by (shard, job) (increase(requests_total[30m]))`,
	`sum without (instance, shard) (irate(requests_total{code=~"5.."}[2m]))`,
	`sum by (job) (rate(requests_total{code="500"}[5m])) / sum by (job) (rate(requests_total[5m])) > 0.001`,
	`avg by (zone) (avg_over_time(free_bytes[10m]))`,
	`max(free_bytes) - min(free_bytes)`,
	`count by (version) (build_info)`,
	`topk(3, sum by (instance) (rate(requests_total[5m])))`,
	`quantile(0.9, free_bytes)`,
	`histogram_quantile(0.9, sum by (le) (rate(latency_bucket[5m])))`,
	`sum(rate(duration_seconds[5m]))`,
	`histogram_quantile(0.9, sum by (job) (rate(duration_seconds[5m])))`,
	`sum(rate(response_bytes[5m]))`,
	`up == 0`,
	`free_bytes / size_bytes < 0.3 and predict_linear(free_bytes[20m], 4 * 3600) < 0`,
	`changes(up[30m]) > 0`,
	`absent(up{job="missing"})`,
	`sum(rate(requests_total{code="404"}[5m])) or vector(0)`,
	`sum by (version) (free_bytes * on (instance) group_left (version) build_info)`,
	`max_over_time(sum(rate(requests_total[5m]))[15m:1m])`,
	`sum(free_bytes) - sum(free_bytes offset 5m)`,
	`100 * (1 - free_bytes / size_bytes)`,
	`sum by (label_02) (rate({zone="z0", code="200"}[5m]))`, // The shape of the shard benchmark.
	`time() - max by (job) (timestamp(up))`,
	`free_bytes and on (instance) topk(3, avg_over_time(free_bytes[1h] @ end()))`,
}

// repeatedQueries returns the queries to repeat after a change, which with -short are half of them.
func repeatedQueries() (exprs []string) {
	for i, expr := range typicalQueries {
		if i%2 == 1 || !testing.Short() {
			exprs = append(exprs, expr)
		}
	}
	return exprs
}

// otherShardQueries do not need the replicated shard. Thanos does not rewrite those for one shard.
var otherShardQueries = []string{
	`up{shard="1"}`,
	`sum(rate(requests_total{shard="1"}[5m]))`,
	`sum by (job) (rate(requests_total{shard!="0"}[5m]))`,
}

// In both modes, Thanos Query must return the results of one Prometheus with a shard label, or an
// error. Each step starts from the state that the previous one has left.
func TestDistributedMode(t *testing.T) {
	t.Parallel()
	f := startFleet(t)
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"all nodes", f.testAllNodes},
		{"queries that need local mode", f.testGuardedQueries},
		{"late writes", f.testLateWrites},
		{"young shard", f.testYoungShard},
		{"killed node", f.testKilledNode},
		{"shard without a quorum", f.testNoQuorum},
		{"shard down when Thanos starts", f.testDownAtStart},
		{"history in a bucket", f.testBucket},
	} {
		if !t.Run(step.name, step.run) {
			return
		}
	}
}

func (f *fleet) testAllNodes(t *testing.T) {
	f.compare(t, f.recent, slices.Concat(typicalQueries, otherShardQueries)...)
	// In local mode, Thanos removes counter resets before this function sees them.
	f.compareOn(t, fleetQuery{expr: `resets(requests_total[30m]) > 0`, end: f.recent}, f.distributed)

	require.Positive(t, fleetCalls(t, f.distributed, "QueryRange"))
	require.Zero(t, fleetCalls(t, f.distributed, "Series"), "distributed mode has fetched chunks")
	require.Positive(t, fleetCalls(t, f.local, "Series"))
	require.Zero(t, fleetCalls(t, f.local, "QueryRange"))
}

// Distributed mode returns wrong values for these queries, so the guard must not use it.
func (f *fleet) testGuardedQueries(t *testing.T) {
	for _, expr := range []string{
		`sum(free_bytes unless on (instance, shard) up{shard="1"} == 0)`,
		`sum(free_bytes or ignoring (job) up{shard="1"})`,
		`sum_over_time(sum(free_bytes)[1m:1500ms])`,
		`sort_desc(1 - free_bytes / size_bytes) * 100`,
		`sort(size_bytes - free_bytes) / 1024`,
		`build_info * on (instance) group_right (version) duration_seconds`,
	} {
		f.compareOn(t, fleetQuery{expr: expr, end: f.recent}, f.guard)
	}
}

func (f *fleet) testLateWrites(t *testing.T) {
	node := f.shards[bucketShard].Nodes[0]
	hits := func() float64 { return harness.Metrics(t, node).Sum("deucalion_result_cache_hits_total") }
	q := fleetQuery{expr: `sum(count_over_time(up[5m]))`, end: f.recent, span: time.Hour}
	// An upload or the retention may invalidate the result between two queries.
	before := hits()
	await(t, "a cached result", func(context.Context) error {
		f.compareQuery(t, q)
		if hits() == before {
			return errors.New("the result cache has no new hit")
		}
		return nil
	})
	outdated, err := q.run(t.Context(), f.stock)
	require.NoError(t, err)

	f.write(t, f.recent, fleetTarget.isLate)
	current, err := q.run(t.Context(), f.stock)
	require.NoError(t, err)
	require.False(t, outdated.matches(current), "the late samples must change the result")
	f.compareQuery(t, q)
	f.compare(t, f.recent, repeatedQueries()...)

	q.end = q.end.Add(3 * time.Minute) // A dashboard refreshes, and needs one more step.
	f.compareQuery(t, q)
}

// Thanos skips a shard if a selector's range starts before the minimum time that the shard reports.
func (f *fleet) testYoungShard(t *testing.T) {
	const expr = `count by (shard) (max_over_time(up[30m]))`
	for age, shards := range map[time.Duration]int{0: fleetShards, 7 * time.Minute: fleetShards, 9 * time.Minute: fleetShards - 1} {
		end := f.recent.Add(-age)
		want, err := fleetQuery{expr: expr, end: end}.run(t.Context(), f.stock)
		require.NoError(t, err)
		require.Len(t, want.Series, shards)
		f.compare(t, end, expr, `count(up)`, `sum(increase(requests_total[1d]))`)
	}
}

func (f *fleet) testKilledNode(t *testing.T) {
	require.NoError(t, harness.Leader(t, f.shards[replicatedShard]).Kill())
	f.compare(t, f.recent, repeatedQueries()...)
}

func (f *fleet) testNoQuorum(t *testing.T) {
	require.NoError(t, harness.Leader(t, f.shards[replicatedShard]).Kill())
	// The remaining node receives queries until HAProxy finds that it is not ready.
	f.requireUnavailable(t, f.distributed, "rpc error", `sum(rate(requests_total[5m]))`)
	for _, thanos := range []*local.Server{f.distributed, f.local} {
		f.awaitFailedHealthCheck(t, thanos)
		f.requireUnavailable(t, thanos, "rpc error", repeatedQueries()...)
	}
	f.compare(t, f.recent, otherShardQueries...)
}

// In distributed mode, Thanos omits an endpoint that has never responded, even a strict one. The
// example's guard must therefore reject queries until the results are complete.
func (f *fleet) testDownAtStart(t *testing.T) {
	for _, n := range f.shards[replicatedShard].Nodes {
		require.NoError(t, n.Kill())
	}
	for _, thanos := range []*local.Server{f.distributed, f.local} {
		require.NoError(t, thanos.Kill())
		require.NoError(t, thanos.Start())
	}
	harness.WaitReady(t, f.distributed)
	f.requireUnavailable(t, f.guard, "503", repeatedQueries()...)
	harness.WaitReady(t, f.local)
	f.requireUnavailable(t, f.local, "rpc error", repeatedQueries()...)

	harness.Start(t, f.shards[replicatedShard])
	for _, expr := range typicalQueries {
		f.compareOn(t, fleetQuery{expr: expr, end: f.recent, span: time.Hour}, f.guard, f.local)
	}
	require.Zero(t, fleetCalls(t, f.distributed, "Series"), "the guard has chosen local mode for a typical query")
}

func (f *fleet) testBucket(t *testing.T) {
	node := f.shards[bucketShard].Nodes[0]
	await(t, "the retention to drop the uploaded samples", func(context.Context) error {
		if harness.Metrics(t, node).Sum("deucalion_ship_local_timestamp_seconds") < float64(f.old.Unix()) {
			return errors.New("the node still has them")
		}
		return nil
	})
	f.compare(t, f.old, repeatedQueries()...)
	require.Positive(t, harness.Metrics(t, node).Sum("deucalion_history_fetched_bytes_total"))

	// These queries read both the bucket and the local storage.
	f.compare(t, f.recent, `sum(count_over_time(up[4d]))`, `sum(free_bytes) / sum(free_bytes offset 3d)`)
	f.compareQuery(t, fleetQuery{expr: `sum(max_over_time(requests_total[4h]))`, end: f.recent, span: 80 * time.Hour})
	// Local mode removes the reset between the two hours, and so extrapolates the counters below zero.
	f.compareOn(t, fleetQuery{expr: `sum(increase(requests_total[4h]))`, end: f.recent, span: 80 * time.Hour}, f.distributed)
}

// awaitFailedHealthCheck waits until Thanos considers a shard unhealthy.
func (*fleet) awaitFailedHealthCheck(t *testing.T, thanos *local.Server) {
	t.Helper()
	c := thanos.Client()
	defer c.Close()
	await(t, "a failed health check of "+thanos.Name, func(ctx context.Context) error {
		resp, err := c.Get(ctx, "/api/v1/stores", nil)
		if err == nil && !strings.Contains(string(resp.Body), `"lastError":"`) {
			err = errors.New("all endpoints are healthy")
		}
		return err
	})
}
