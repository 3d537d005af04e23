// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sharding_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// The shards of a fleet, by the value of their external label.
const (
	replicatedShard = iota // Three nodes behind the example's HAProxy.
	bucketShard            // One node, whose old samples are only in object storage.
	youngShard             // One node with only the last minutes.
	fleetShards
)

// fleet is a sharded installation, and one Prometheus that has all its samples with a shard label.
type fleet struct {
	shards             [fleetShards]*local.Cluster
	stock              *local.Server
	distributed, local *local.Server // Thanos Query in each mode.
	guard              *local.Server
	// The samples cover the hour before each of these times.
	old, recent time.Time
}

// startFleet starts all servers and writes all samples but the late ones.
func startFleet(t *testing.T) *fleet {
	t.Helper()
	const config = "storage: {tsdb: {out_of_order_time_window: 2h}}\n"
	thanos, stock := harness.BuildThanos(t), harness.BuildStock(t)
	// The steps of subqueries are aligned to the epoch, so aligned times make every run the same.
	f := &fleet{recent: time.Now().Truncate(10 * time.Minute)}
	f.old = f.recent.Add(-72 * time.Hour)
	for i := range f.shards {
		f.startShard(t, i, config)
	}
	f.stock = harness.Stock(t, local.StockOptions{Bin: stock, Config: config, Flags: []string{"--web.enable-remote-write-receiver"}}).Server
	for _, c := range f.shards {
		harness.Start(t, c)
	}
	endpoints := []string{f.startBalancer(t), f.shards[bucketShard].Nodes[0].Addr, f.shards[youngShard].Nodes[0].Addr}
	f.writeOnTime(t)
	f.distributed = f.startThanos(t, thanos, "distributed", endpoints)
	f.local = f.startThanos(t, thanos, "local", endpoints)
	f.guard = startGuard(t, f.distributed, fleetShards)
	harness.WaitReady(t, f.local)
	// Distributed mode is complete only from the first query that the guard admits.
	f.compareOn(t, fleetQuery{expr: `count(up)`, end: f.recent}, f.guard)
	return f
}

func (f *fleet) startShard(t *testing.T, number int, config string) {
	t.Helper()
	dir := t.TempDir()
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	config += fmt.Sprintf("global: {external_labels: {shard: '%d'}}", number)
	o := local.ClusterOptions{Dir: dir, Nodes: 1, Flags: []string{"--config.file=" + file("prometheus.yml", config)}}
	switch number {
	case replicatedShard:
		// Followers must not lag, because results are compared right after a write.
		o.Nodes, o.Flags = 3, append(o.Flags, "--query.consistency=linearizable")
	case bucketShard:
		bucket := fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", t.TempDir())
		o.Flags = append(o.Flags, "--storage.tsdb.retention.time=1d", "--objstore.config-file="+file("bucket.yml", bucket))
	}
	f.shards[number] = harness.Prepare(t, o)
	for _, n := range f.shards[number].Nodes {
		require.NoError(t, n.Start())
	}
}

// startBalancer returns the address of the replicated shard.
func (f *fleet) startBalancer(t *testing.T) string {
	t.Helper()
	return harness.LaunchBalancer(t, "../../../deploy/sharding/haproxy.cfg", f.shards[replicatedShard].Nodes).Addr
}

// startGuard puts the example's guard in front of Thanos Query.
func startGuard(t *testing.T, thanos *local.Server, shards int) *local.Server {
	t.Helper()
	guard := harness.PrepareHAProxy(t, "../../../deploy/sharding/guard.cfg")
	guard.Name = "the guard"
	require.NoError(t, guard.Start("GUARD_LISTEN="+guard.Addr, "GUARD_THANOS="+thanos.Addr,
		fmt.Sprint("GUARD_SHARDS=", shards), "GUARD_SCRIPT=../../../deploy/sharding/guard.lua"))
	return guard
}

func (*fleet) startThanos(t *testing.T, bin, mode string, endpoints []string) *local.Server {
	t.Helper()
	s := harness.PrepareProgram(t, bin, func(addr string) []string { return local.ThanosQueryArgs(addr, mode, endpoints) })
	s.Name = "Thanos Query in " + mode + " mode"
	require.NoError(t, s.Start())
	return s
}

// fleetCalls returns how often a Thanos Query has called a gRPC method of the shards.
func fleetCalls(t *testing.T, thanos *local.Server, method string) (calls float64) {
	t.Helper()
	for _, m := range harness.Metrics(t, thanos)["grpc_client_started_total"].GetMetric() {
		for _, l := range m.GetLabel() {
			if l.GetName() == "grpc_method" && l.GetValue() == method {
				calls += m.GetCounter().GetValue()
			}
		}
	}
	return calls
}
