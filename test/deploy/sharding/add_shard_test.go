// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sharding_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// The target farm is large enough that each of three shards gets targets, whatever their ports are.
const farmSize, farmUp = 48, 40

// TestAddShard checks the scraped targets, pushed samples and global rules of the example, and what
// the guide says about them when a shard is added.
func TestAddShard(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	startFarm(t, dir)
	e := runExample(t, harness.BuildThanos(t), dir)
	query, sender, ruler := e.client(t, "Thanos Query"), e.client(t, "The sender"), e.client(t, "Thanos Ruler")
	first := time.Now().Truncate(time.Second).Add(-time.Minute)

	awaitValues(t, query, map[string]float64{`count(count by (job, shard) (up))`: 2 * 2})
	pushCounters(t, sender, first, 100, 110)
	awaitValues(t, query, map[string]float64{
		`count(up)`:                               2 * farmSize,
		`count(free / total)`:                     2 * farmUp, // A target's series stay together.
		`sum(forwarded_total)`:                    110 * farmSize,
		`sum(docs)`:                               2 * 2 * farmUp, // It has its own shard label.
		`sum(job:up:sum)`:                         2 * farmUp,
		`sum(source_shard:up:count)`:              2 * farmSize,
		`count(ALERTS{alertstate="firing"})`:      2,
		`count(up{__tmp_hash!=""}) or vector(-1)`: -1,
	})
	alerts, before := rulerAlerts(t, ruler), time.Now().Unix()
	require.Len(t, alerts, 2)
	require.Len(t, rulerAlerts(t, query), 2, "Thanos Query must list the global alerts")

	require.NoError(t, os.Mkdir(filepath.Join(dir, "shard2"), 0o755))
	e.awaitOutput(t, "Shard 2 was added")
	awaitValues(t, query, map[string]float64{`count(count by (job, shard) (up))`: 2 * 3})
	pushCounters(t, sender, first.Add(2*time.Second), 120, 130)

	const moved = 28 // Of the pushed counters, whose labels are fixed.
	want := map[string]float64{
		// Scraped series become stale in their old shard, but pushed series do not.
		`count(up{job="example"})`:                   farmSize,
		`count(forwarded_total)`:                     farmSize + moved,
		`sum(max without (shard) (forwarded_total))`: 130 * farmSize,
		// Each sample is stored once, and counters lose only the increase between the two shards.
		`sum(count_over_time(forwarded_total[1h]))`:                                    4 * farmSize,
		`sum(resets(forwarded_total[1h]))`:                                             0,
		`sum(max_over_time(forwarded_total[1h]) - min_over_time(forwarded_total[1h]))`: 30*farmSize - 10*moved,
		// The young shard is part of long ranges and of global rules, and the past is unchanged.
		`count(count by (shard) (max_over_time(up[30d])))`: 3,
		`count(source_shard:up:count)`:                     3,
		`sum(max_over_time(job:up:sum[1h]))`:               2 * farmUp,
		fmt.Sprintf(`count(up @ %d)`, before):              2 * farmSize,
	}
	awaitValues(t, query, want)

	// For global rules, a moved series stays one series.
	want[`count(forwarded_total)`] = farmSize
	want[`sum(max_over_time(forwarded_total[1h]) - min_over_time(forwarded_total[1h]))`] = 30 * farmSize
	delete(want, `sum(resets(forwarded_total[1h]))`) // The guard rejects it in local mode.
	awaitValues(t, e.client(t, "Thanos Query in local mode"), want)
	require.Equal(t, alerts["pushed"], rulerAlerts(t, ruler)["pushed"], "the alert must have kept firing")
}

// startFarm starts targets for both the shards and the sender. All but farmUp of them fail.
func startFarm(t *testing.T, dir string) {
	t.Helper()
	var list []byte
	for i := range farmSize {
		s := fake.ServeTargets(func(w http.ResponseWriter, _ *http.Request) {
			if i >= farmUp {
				w.WriteHeader(http.StatusInternalServerError)
			}
			fmt.Fprint(w, "free 25\ntotal 100\ndocs{shard=\"a\"} 1\ndocs{shard=\"b\"} 1\n")
		})
		t.Cleanup(s.Close)
		list = fmt.Appendf(list, "- targets: [%q]\n", s.Listener.Addr())
	}
	for _, name := range []string{"targets.yml", "pushed.yml"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), list, 0o644))
	}
}

// pushCounters writes the values to farmSize series, one second apart.
func pushCounters(t *testing.T, sender *client.Client, start time.Time, values ...float64) {
	t.Helper()
	var samples []prompb.Sample
	for i, v := range values {
		samples = append(samples, prompb.Sample{Timestamp: start.UnixMilli() + int64(i)*1000, Value: v})
	}
	var series []prompb.TimeSeries
	for i := range farmSize {
		ls := client.Labels("__name__", "forwarded_total", "instance", fmt.Sprint("host", i), "job", "forwarded")
		series = append(series, prompb.TimeSeries{Labels: ls, Samples: samples})
	}
	require.NoError(t, sender.Write(t.Context(), series))
}

func awaitValues(t *testing.T, c *client.Client, want map[string]float64) {
	t.Helper()
	for expr, value := range want {
		await(t, expr, func(ctx context.Context) error { return c.Expect(ctx, expr, value) })
	}
}

// rulerAlerts returns the time since when the alert of each job has been active.
func rulerAlerts(t *testing.T, ruler *client.Client) map[string]string {
	t.Helper()
	var data struct {
		Alerts []struct {
			Labels   map[string]string
			ActiveAt string
		}
	}
	require.NoError(t, ruler.Data(t.Context(), "/api/v1/alerts", nil, &data))
	since := map[string]string{}
	for _, a := range data.Alerts {
		require.NotEmpty(t, a.ActiveAt)
		since[a.Labels["job"]] = a.ActiveAt
	}
	return since
}
