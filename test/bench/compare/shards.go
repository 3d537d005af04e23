// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/testkit/freeport"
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

// shardCounts are the sizes of the compared installations. The first is the baseline.
var shardCounts = []int{1, 2, 4}

// installation is a number of clusters that together hold the load.
type installation struct {
	clusters           []*local.Cluster
	nodes, leaders     []*local.Server
	distributed, local *local.Server // Thanos Query in each mode. local may be nil.
	ports              freeport.Ports
	cpu, memory        float64 // The maximum of any node for ingestion, in seconds and MiB.
}

// Shards writes the same samples to one, two and four clusters, and queries them through Thanos. All
// nodes share the machine's CPUs, so throughput cannot show the capacity that a shard adds. It
// reports the cost per node instead.
func Shards(ctx context.Context, o ShardOptions) error {
	if unit := 2 * shardQueries[0].every; o.Series <= 0 || o.Series%unit != 0 {
		return fmt.Errorf("%w: series must be a positive multiple of %d", bench.ErrOptions, unit)
	}
	o.Load = bench.Defaults()
	o.Load.Series, o.Load.Rounds, o.Load.Interval = o.Series, 60, time.Minute
	// The hour lies within one block range, so that no flush depends on the time of day.
	o.Load.Start = time.Now().Add(-time.Hour).Truncate(2 * time.Hour)
	dir := filepath.Join(o.Dir, "shards")
	defer os.RemoveAll(dir)
	var all []*installation
	for _, shards := range shardCounts {
		in := &installation{}
		defer in.close()
		if err := in.start(ctx, o, filepath.Join(dir, fmt.Sprint(shards)), shards); err != nil {
			return fmt.Errorf("%d shards: %w", shards, err)
		}
		all = append(all, in)
	}
	fmt.Fprintf(o.Out, "\n%d series with %d samples each\n%6s %38s %38s %16s\n", o.Series, o.Load.Rounds,
		"shards", "ingestion CPU of the busiest node (s)", "peak memory of the largest node (MiB)", "series per MiB")
	for _, in := range all {
		fmt.Fprintf(o.Out, "%6d %38.1f %38.0f %16.0f\n", len(in.clusters), in.cpu, in.memory, float64(o.Series)/in.memory)
	}
	for _, q := range shardQueries {
		if err := compareRoutes(ctx, o, queryRoutes(all), q.selector, o.Series/q.every); err != nil {
			return fmt.Errorf("%s: %w", q.selector, err)
		}
	}
	return nil
}

func (in *installation) start(ctx context.Context, o ShardOptions, dir string, shards int) (err error) {
	load, samples := o.Load, 0
	load.Shards, load.Duration = shards, 10*time.Minute
	// The shards are filled in turn, so that a node always competes with equally many busy ones.
	for load.Shard = range shards {
		c, err := newShard(o.Options, dir, load.Shard)
		if err != nil {
			return err
		}
		in.clusters, in.nodes = append(in.clusters, c), append(in.nodes, c.Nodes...)
		acknowledged, err := in.fill(ctx, c, load)
		if err != nil {
			return err
		}
		samples += acknowledged
	}
	if want := load.Series * load.Rounds; samples != want {
		return fmt.Errorf("only %d of %d samples were acknowledged", samples, want)
	}
	if in.distributed, err = in.startThanos(ctx, o.Thanos, dir, "distributed"); err != nil {
		return err
	}
	if shards == 2 { // Local mode is slow, and depends little on the number of shards.
		in.local, err = in.startThanos(ctx, o.Thanos, dir, "local")
	}
	return err
}

func (in *installation) close() {
	for _, thanos := range []*local.Server{in.distributed, in.local} {
		if thanos != nil {
			_ = thanos.Kill()
		}
	}
	for _, c := range in.clusters {
		_ = c.Close()
	}
	in.ports.Release()
}

func newShard(o Options, parent string, number int) (*local.Cluster, error) {
	dir := filepath.Join(parent, fmt.Sprint(number))
	file, config := filepath.Join(dir, "prometheus.yml"), fmt.Appendf(nil, "global: {external_labels: {shard: '%d'}}", number)
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(file, config, 0o644)); err != nil {
		return nil, err
	}
	// Thanos removes comments from a query, so bench.Uncached would not bypass the result cache.
	flags := append([]string{"--config.file=" + file, "--query.result-cache-size=0"}, o.Flags...)
	return local.NewCluster(local.ClusterOptions{Bin: o.Bin, Dir: dir, Flags: flags})
}

// fill starts a cluster, sends the load to its leader, and records the cost. It returns the number
// of acknowledged samples.
func (in *installation) fill(ctx context.Context, c *local.Cluster, load bench.Options) (int, error) {
	leader, err := startCluster(ctx, c)
	if err != nil {
		return 0, err
	}
	in.leaders = append(in.leaders, leader)
	load.URLs = []string{"http://" + leader.Addr + "/api/v1/write"}
	report, err := bench.Run(ctx, load)
	if err != nil {
		return 0, err
	}
	if err := sleep(ctx, idlePeriod); err != nil { // The followers apply the last entries.
		return 0, err
	}
	usages, err := readUsages(c.Nodes)
	for _, u := range usages {
		in.cpu, in.memory = max(in.cpu, u.CPU.Seconds()), max(in.memory, bench.MiB(u.Peak))
	}
	return report.Samples, err
}

// startThanos also returns a server that has not become ready, so that the caller can kill it.
func (in *installation) startThanos(ctx context.Context, bin, dir, mode string) (*local.Server, error) {
	var endpoints []string
	for _, leader := range in.leaders {
		endpoints = append(endpoints, leader.Addr)
	}
	s, err := local.NewProgram(bin, dir, &in.ports, func(addr string) []string { return local.ThanosQueryArgs(addr, mode, endpoints) })
	if err != nil {
		return nil, err
	}
	_, err = startAndWait(ctx, s)
	return s, err
}
