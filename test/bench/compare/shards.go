// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/deucaliondb/deucalion/internal/testkit/freeport"
	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/local"
)

// shardQueries each select one in every so many series, evenly from all shards.
var shardQueries = []struct {
	selector string
	every    int
}{
	{`bench_metric_0_total{id=~".*0000"}`, 10_000},
	{`bench_metric_0_total`, 100},
	{`{label_00="value-0-0"}`, 10},
}

// ShardOptions configures Shards.
type ShardOptions struct {
	Options
	Thanos string // Path of the thanos binary.
	Series int    // In all shards together.
}

// shardRun is the result for one number of shards.
type shardRun struct {
	cpu, memory    float64   // The maximum of any node, in seconds and MiB.
	direct, thanos []float64 // Milliseconds for each of shardQueries. Only one shard has direct.
}

// Shards writes the same total load to one cluster and to two. All nodes share the machine's CPUs,
// so throughput cannot show the capacity that a shard adds. It reports the cost per node instead.
func Shards(ctx context.Context, o ShardOptions) error {
	if unit := 2 * shardQueries[0].every; o.Series <= 0 || o.Series%unit != 0 {
		return fmt.Errorf("%w: series must be a positive multiple of %d", bench.ErrOptions, unit)
	}
	o.Load = bench.Defaults()
	o.Load.Rounds, o.Load.Interval = 60, time.Minute
	// The hour lies within one block range, so that no flush depends on the time of day.
	o.Load.Start = time.Now().Add(-time.Hour).Truncate(2 * time.Hour)
	one, err := runShards(ctx, o, 1)
	if err != nil {
		return fmt.Errorf("one shard: %w", err)
	}
	two, err := runShards(ctx, o, 2)
	if err != nil {
		return fmt.Errorf("two shards: %w", err)
	}
	fmt.Fprintf(o.Out, "\n%d series with %d samples each\n%-44s %10s %10s %10s\n",
		o.Series, o.Load.Rounds, "", "1 shard", "2 shards", "ratio")
	row := func(name string, a, b float64) { fmt.Fprintf(o.Out, "%-44s %10.1f %10.1f %10.2f\n", name, a, b, b/a) }
	row("ingestion CPU of the busiest node (s)", one.cpu, two.cpu)
	row("peak memory of the largest node (MiB)", one.memory, two.memory)
	row("capacity: series per MiB of that node", float64(o.Series)/one.memory, float64(o.Series)/two.memory)
	for i, q := range shardQueries {
		row(fmt.Sprintf("rates of %d series through Thanos (ms)", o.Series/q.every), one.thanos[i], two.thanos[i])
		fmt.Fprintf(o.Out, "%-44s %10.1f\n", "  without Thanos", one.direct[i])
	}
	return nil
}

func runShards(ctx context.Context, o ShardOptions, shards int) (*shardRun, error) {
	dir := filepath.Join(o.Dir, "shards")
	defer os.RemoveAll(dir)
	r := &shardRun{}
	args := []string{"query", "--no-query.partial-response", "--grpc-address=127.0.0.1:0"}
	load := o.Load
	load.Series = o.Series / shards
	// The shards are filled in turn, so that a node competes with equally many others in both runs.
	for i := range shards {
		c, err := newShard(o.Options, dir, i)
		if err != nil {
			return nil, err
		}
		defer c.Close()
		leader, err := r.fill(ctx, c, load)
		if err == nil && shards == 1 {
			r.direct, err = timeShardQueries(ctx, o, leader)
		}
		if err != nil {
			return nil, err
		}
		args = append(args, "--endpoint-strict="+leader.Addr)
	}
	var ports freeport.Ports
	defer ports.Release()
	thanos, err := local.NewProgram(o.Thanos, dir, &ports, func(addr string) []string { return append(args, "--http-address="+addr) })
	if err != nil {
		return nil, err
	}
	if _, err = startAndWait(ctx, thanos); err == nil {
		r.thanos, err = timeShardQueries(ctx, o, thanos)
	}
	return r, errors.Join(err, thanos.Kill())
}

func newShard(o Options, parent string, number int) (*local.Cluster, error) {
	dir := filepath.Join(parent, fmt.Sprint(number))
	file, config := filepath.Join(dir, "prometheus.yml"), fmt.Appendf(nil, "global: {external_labels: {shard: '%d'}}", number)
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(file, config, 0o644)); err != nil {
		return nil, err
	}
	return local.NewCluster(local.ClusterOptions{Bin: o.Bin, Dir: dir, Flags: append([]string{"--config.file=" + file}, o.Flags...)})
}

// fill starts a cluster, sends the load to its leader, records the cost, and returns the leader.
func (r *shardRun) fill(ctx context.Context, c *local.Cluster, load bench.Options) (*local.Server, error) {
	leader, err := startCluster(ctx, c)
	if err != nil {
		return nil, err
	}
	load.URLs, load.Duration = []string{"http://" + leader.Addr + "/api/v1/write"}, 10*time.Minute
	report, err := bench.Run(ctx, load)
	if err != nil {
		return nil, err
	}
	if report.Samples != load.Series*load.Rounds {
		return nil, fmt.Errorf("not all samples were acknowledged:\n%s", report)
	}
	if err := sleep(ctx, idlePeriod); err != nil { // The followers apply the last entries.
		return nil, err
	}
	usages, err := readUsages(c.Nodes)
	for _, u := range usages {
		r.cpu, r.memory = max(r.cpu, u.CPU.Seconds()), max(r.memory, float64(u.Peak)/(1<<20))
	}
	return leader, err
}

// timeShardQueries returns the median latency of each query, after checking that s returns all of
// its series.
func timeShardQueries(ctx context.Context, o ShardOptions, s *local.Server) (medians []float64, err error) {
	c := s.Client()
	defer c.Close()
	start, end := o.Load.Start.Unix(), o.Load.Start.Add(time.Hour).Unix()
	for _, q := range shardQueries {
		wait, cancel := context.WithTimeout(ctx, readyTimeout)
		err := local.Poll(wait, func(ctx context.Context) error {
			return c.Expect(ctx, fmt.Sprintf("count(%s @ %d)", q.selector, end), float64(o.Series/q.every))
		})
		cancel()
		if err != nil {
			return nil, err
		}
		params := url.Values{
			"query": {"sum by (label_02) (rate(" + q.selector + "[5m]))"},
			"start": {fmt.Sprint(start)}, "end": {fmt.Sprint(end)}, "step": {"60"},
		}
		var took []float64
		for first := time.Now(); len(took) < minRequests || time.Since(first) < minRequestTime; {
			began := time.Now()
			if err := get(ctx, "http://"+s.Addr+"/api/v1/query_range?"+params.Encode()); err != nil {
				return nil, fmt.Errorf("%s: %s: %w", s.Name, q.selector, err)
			}
			took = append(took, time.Since(began).Seconds()*1000)
		}
		medians = append(medians, median(took))
	}
	return medians, nil
}
