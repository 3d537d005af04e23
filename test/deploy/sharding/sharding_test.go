// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sharding_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// targets is large enough that each shard gets some, whatever their ports are.
const targets = 32

func TestMain(m *testing.M) { harness.Main(m) }

// Thanos Query must return the results of one Prometheus that scrapes all targets, or an error. It
// must never omit a shard silently.
func TestExample(t *testing.T) {
	t.Parallel()
	harness.Installed(t, "haproxy")
	thanos, stock, dir := harness.BuildThanos(t), harness.BuildStock(t), t.TempDir()
	var c comparison
	file := filepath.Join(dir, "targets.yml")
	c.startTargets(t, file)
	c.stock = harness.Stock(t, local.StockOptions{Bin: stock, Config: fmt.Sprintf(
		"scrape_configs: [{job_name: example, scrape_interval: 2s, file_sd_configs: [{files: [%q]}]}]", file)}).Client()
	defer c.stock.Close()
	var shards [2]shard
	c.thanos, shards = startExample(t, thanos, dir)

	c.scrape(t)
	c.scrape(t) // A rate needs two samples.
	c.compare(t, "with all nodes")
	require.NoError(t, c.thanos.Expect(t.Context(), `count(count by (shard) (up))`, 2))

	shards[0].killLeader(t)
	shards[1].killLeader(t)
	c.scrape(t)
	c.compare(t, "without a node of each shard")

	shards[1].killLeader(t)
	c.awaitFailedEndpoint(t)
	c.requireOnlyFirstShard(t)

	shards[1].restart(t)
	c.scrape(t)
	c.compare(t, "after the quorum has returned")
}

// comparison holds the two systems and their targets. The targets expose explicit timestamps that
// only the test advances, so both systems store identical samples whenever they scrape.
type comparison struct {
	stock, thanos *client.Client
	start         int64
	now           atomic.Int64 // The timestamp that the targets expose. They are empty while it is 0.
}

func (c *comparison) startTargets(t *testing.T, file string) {
	t.Helper()
	c.start = time.Now().Unix() * 1000 // With a fraction, the guard would select local mode.
	var list []byte
	for i := range int64(targets) {
		s := fake.ServeTargets(func(w http.ResponseWriter, _ *http.Request) {
			now := c.now.Load()
			if now == 0 {
				return
			}
			n := (now - c.start) * (i + 1)
			fmt.Fprintf(w, "clock %d %[1]d\n", now)
			fmt.Fprintf(w, "requests_total{zone=\"%d\"} %d %d\n", i%3, n, now)
			for k, le := range []string{"0.5", "1.5", "+Inf"} {
				fmt.Fprintf(w, "latency_bucket{le=%q} %d %d\n", le, n*int64(k)+i, now)
			}
		})
		t.Cleanup(s.Close)
		list = fmt.Appendf(list, "- targets: [%q]\n", s.Listener.Addr())
	}
	require.NoError(t, os.WriteFile(file, list, 0o644))
}

// await is harness.Await with fewer attempts, because queries cost CPU time in four processes.
func await(t *testing.T, what string, f func(context.Context) error) {
	t.Helper()
	harness.Await(t, 90*time.Second, what, func(ctx context.Context) error {
		err := f(ctx)
		if err != nil {
			time.Sleep(250 * time.Millisecond)
		}
		return err
	})
}

// scrape adds a sample to every series, and waits until both systems have it exactly once.
func (c *comparison) scrape(t *testing.T) {
	t.Helper()
	c.now.Store(time.Now().UnixMilli())
	expr := fmt.Sprintf("count(clock == %d)", c.now.Load())
	await(t, "a scrape of all targets", func(ctx context.Context) error {
		return errors.Join(c.stock.Expect(ctx, expr, targets), c.thanos.Expect(ctx, expr, targets))
	})
}

// compare requires equal results for the whole time of the test.
func (c *comparison) compare(t *testing.T, when string) {
	t.Helper()
	end := c.now.Load() + 1000
	for _, expr := range []string{
		`sum without (shard) (requests_total)`,
		`sum without (shard) (rate(requests_total[5m]))`,
		`sum by (zone) (count_over_time(requests_total[10m]))`,
		`topk(3, sum by (instance) (requests_total))`,
		`sum without (shard) (requests_total / on (zone) group_left sum by (zone) (requests_total))`,
		`histogram_quantile(0.25, sum by (le) (latency_bucket))`,
	} {
		want, err := c.stock.QueryRange(t.Context(), expr, c.start, end, "1")
		require.NoError(t, err)
		require.NotEmpty(t, want.Series, expr)
		// A follower may not have applied the last scrape yet.
		await(t, expr+" "+when, func(ctx context.Context) error {
			got, err := c.thanos.QueryRange(ctx, expr, c.start, end, "1")
			if err == nil && got.String() != want.String() {
				err = fmt.Errorf("want %.1000s, got %.1000s", want, got)
			}
			return err
		})
	}
	// These queries are not retried, and are enough to reach every node behind HAProxy.
	for range 6 {
		require.NoError(t, c.thanos.Expect(t.Context(), `count(up == 1)`, targets), when)
	}
	var instances []string
	require.NoError(t, c.thanos.Data(t.Context(), "/api/v1/label/instance/values", nil, &instances))
	require.Len(t, instances, targets, when)
}

// awaitFailedEndpoint waits until Thanos's health check of a shard has failed, which is when Thanos
// would drop an endpoint that is not strict. Until then, each query must be complete or fail.
func (c *comparison) awaitFailedEndpoint(t *testing.T) {
	t.Helper()
	await(t, "a failed health check", func(ctx context.Context) error {
		if res, err := c.thanos.Query(ctx, `clock`, c.now.Load()); err == nil {
			require.Len(t, res.Series, targets)
		}
		resp, err := c.thanos.Get(ctx, "/api/v1/stores", nil)
		if err == nil && !strings.Contains(string(resp.Body), `"lastError":"`) {
			err = fmt.Errorf("all endpoints are healthy: %s", resp.Body)
		}
		return err
	})
}

// requireOnlyFirstShard checks the three kinds of queries while shard 1 has no quorum.
func (c *comparison) requireOnlyFirstShard(t *testing.T) {
	t.Helper()
	ctx, now := t.Context(), c.now.Load()/1000*1000 // Distributed mode rounds down to seconds.
	_, err := c.thanos.Query(ctx, `sum(requests_total)`, now)
	require.ErrorContains(t, err, "Unavailable")

	all, err := c.stock.Query(ctx, `sum without (shard) (requests_total)`, now)
	require.NoError(t, err)
	first, err := c.thanos.Query(ctx, `sum without (shard) (requests_total{shard="0"})`, now)
	require.NoError(t, err)
	require.NotEmpty(t, first.Series)
	require.Subset(t, all.Series, first.Series)

	resp, err := c.thanos.Get(ctx, "/api/v1/query", url.Values{"query": {`count(requests_total)`}, "partial_response": {"true"}})
	require.NoError(t, err)
	require.Regexp(t, fmt.Sprintf(`"value":\[[\d.]+,"%d"\].*"warnings":.*Unavailable`, len(first.Series)), string(resp.Body))
}
