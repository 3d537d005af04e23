// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sharding_test

import (
	"context"
	"fmt"
	"math"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/deucaliondb/deucalion/api/storepb"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// guardedSum is 2 if the query reaches both shards.
const guardedSum = `sum(last_over_time(x[1d]))`

// TestGuard puts the shipped guard in front of each setup in which Thanos Query omits a shard.
func TestGuard(t *testing.T) {
	t.Parallel()
	first, second, unlabeled := guardedShard(t, `shard: "0", region: eu`), guardedShard(t, `shard: "1", region: us`), guardedShard(t, "")
	for _, c := range []struct{ name, mode, endpoint, replicaLabel, want string }{
		{"no Query API", "distributed", serveInfo(t, infoOnly{shard: "1"}), "replica", "would query 1 of 2 shards"},
		{"later minimum time", "distributed", serveInfo(t, infoOnly{shard: "1", query: true}), "replica", "would query 1 of 2 shards"},
		{"replica label", "distributed", second.Addr, "shard", "must not be a replica label"},
		{"missing label", "distributed", unlabeled.Addr, "replica", "needs its own value"},
		{"equal labels", "distributed", serveInfo(t, infoOnly{shard: "0", query: true}), "replica", "needs its own value"},
		{"equal labels in local mode", "local", serveInfo(t, infoOnly{shard: "0"}), "replica", "needs its own value"},
	} {
		t.Run(c.name, func(t *testing.T) {
			guard, _ := guardedQuery(t, first.Addr, c.endpoint, "--query.mode="+c.mode, "--query.replica-label="+c.replicaLabel)
			awaitRejection(t, guard, c.want)
		})
	}

	t.Run("flags", func(t *testing.T) {
		guard, _ := guardedQuery(t, first.Addr, "", "--endpoint="+second.Addr)
		awaitRejection(t, guard, "has 1 --endpoint-strict flags")
		guard, _ = guardedQuery(t, first.Addr, second.Addr, "--query.mode=distributed", "--query.partition-label=job")
		awaitRejection(t, guard, "must include shard")
		guard, _ = guardedQuery(t, first.Addr, second.Addr, "--query.mode=distributed", "--query.lookback-delta=24h")
		awaitValues(t, guard, map[string]float64{`sum(x)`: 2})
	})

	t.Run("unreachable Ruler", func(t *testing.T) {
		guard, _ := guardedQuery(t, first.Addr, second.Addr, "--query.mode=distributed", "--endpoint=127.0.0.1:"+takePorts(t, 1))
		awaitValues(t, guard, map[string]float64{guardedSum: 2})
		_, err := guard.Get(t.Context(), "/api/v1/rules", nil)
		require.ErrorContains(t, err, "would lack the global rules")
	})

	guard, thanos := guardedQuery(t, first.Addr, second.Addr, "--query.mode=distributed")
	awaitValues(t, guard, map[string]float64{guardedSum: 2})
	t.Run("parameters", func(t *testing.T) { checkGuardedRequests(t, guard) })
	t.Run("restart while a shard is down", func(t *testing.T) {
		require.NoError(t, second.Kill())
		require.NoError(t, thanos.Kill())
		awaitRejection(t, guard, "cannot check Thanos Query")
		require.NoError(t, thanos.Start())
		awaitRejection(t, guard, "has reached 1 shards")
		for _, list := range []string{"rules", "alerts", "targets", "metadata", "query_exemplars"} {
			_, err := guard.Get(t.Context(), "/api/v1/"+list, nil)
			require.ErrorContains(t, err, "has reached 1 shards", list)
		}
		unguarded := thanos.Client()
		defer unguarded.Close()
		require.NoError(t, unguarded.Expect(t.Context(), guardedSum, 1), "Thanos no longer omits the shard")

		require.NoError(t, second.Start())
		awaitValues(t, guard, map[string]float64{guardedSum: 2})
	})
}

// checkGuardedRequests checks which requests are pushed down, evaluated in local mode or rejected.
func checkGuardedRequests(t *testing.T, guard *client.Client) {
	t.Helper()
	resp, err := guard.Post(t.Context(), "/api/v1/query", url.Values{"query": {"x"}, "lookback_delta": {"1d"}, "engine": {"thanos"}})
	if err == nil {
		err = resp.Err()
	}
	require.ErrorContains(t, err, "remove engine=thanos")
	now := fmt.Sprint(time.Now().Unix())
	for _, c := range []struct {
		path   string
		params url.Values
		want   string
	}{
		{"query", url.Values{"query": {guardedSum}, "analyze": {"true"}}, `remoteExec`},
		{"query", url.Values{"query": {`sort_desc(1 - ` + guardedSum + `)`}, "analyze": {"true"}}, `remoteExec`},
		{"query", url.Values{"query": {guardedSum}, "replicaLabels[]": {"pod", "shard"}}, `must not be a replica label`},
		{"query", url.Values{"query": {`sum(last_over_time(x[1d]) or ignoring (job) y{shard="1"})`}}, `,"2"]`},
		{"query", url.Values{"query": {`count_over_time(` + guardedSum + `[3s:1500ms])`}}, `,"2"]`},
		{"query", url.Values{"query": {`sum by ("a.b") (last_over_time(x[1d]))`}}, `,"2"]`},
		{"query", url.Values{"query": {`sum(last_over_time(x[1d]) or ignoring (job) y{region="us"})`}}, `,"2"]`},
		{"query", url.Values{"query": {"sum(last_over_time(x[1d]) or # note\n ignoring (job) y{shard='1'})"}}, `,"2"]`},
		{"query", url.Values{"query": {`count_over_time(` + guardedSum + `[3s:15e-1])`}}, `,"2"]`},
		{"query", url.Values{"query": {`x[1d]`}}, `,"1"]]`},
		{"query", url.Values{"query": {`resets(x[1d])`}, "lookback_delta": {"1d"}}, `is always 0`},
		{"query", url.Values{"query": {`resets(x[1d])`}, "engine": {"prometheus"}}, `is always 0`},
		{"query", url.Values{"query": {`resets(x[1d]) + abs(time() - x)`}}, `is always 0`}, // Thanos would fetch its chunks.
		{"query", url.Values{"query": {"resets(x{a!='\\')#'}[1d]) # sort(\n"}, "analyze": {"true"}}, `remoteExec`},
		{"query", url.Values{"query": {`x{a="` + strings.Repeat("b", 200_000) + `"} or resets(x[1d])`}, "engine": {"prometheus"}}, `is always 0`},
		{"query", url.Values{"query": {`resets((SUM BY (a) (x))[1m:1s])`}, "engine": {"prometheus"}}, `"success"`},
		{"query", url.Values{"query": {`sum(x{a="`}}, `parse error`},
		{"query", url.Values{"query": {strings.Repeat("(", 2000) + guardedSum + strings.Repeat(")", 2000)}}, `,"2"]`},
		{"query", url.Values{"query": {guardedSum + ` or x{a=~"` + strings.Repeat("host|", 8000) + `b"}`}, "analyze": {"true"}}, `remoteExec`},
		{"query", url.Values{"query": {`sum(x)`}, "lookback_delta": {"1d"}}, `,"2"]`},
		{"query_range", url.Values{"query": {`resets(x[1d])`}, "start": {now + ".5"}, "end": {now + ".9"}, "step": {"1"}}, now + `,"0"]`},
		{"query_range", url.Values{"query": {guardedSum}, "start": {now + ".5"}, "end": {now + ".9"}, "step": {"1"}}, `.500,"2"]`},
		{"query_range", url.Values{"query": {guardedSum}, "start": {now}, "end": {now + ".9"}, "step": {"500ms"}}, `.500,"2"]`},
	} {
		for _, send := range []func(context.Context, string, url.Values) (*client.Response, error){guard.Get, guard.Post} {
			resp, err := send(t.Context(), "/api/v1/"+c.path, c.params)
			if err != nil {
				require.ErrorContains(t, err, c.want)
				continue
			}
			require.Contains(t, string(resp.Body), c.want, c.params)
		}
	}
}

// awaitRejection waits for the given error. No query may succeed until then.
func awaitRejection(t *testing.T, guard *client.Client, want string) {
	t.Helper()
	harness.Await(t, 90*time.Second, want, func(ctx context.Context) error {
		res, err := guard.Query(ctx, guardedSum, time.Now().UnixMilli())
		require.Error(t, err, "got %s", res)
		if strings.Contains(err.Error(), want) {
			return nil
		}
		return err
	})
}

// guardedShard starts a single-node cluster with one sample, which is an hour old.
func guardedShard(t *testing.T, externalLabels string) *local.Server {
	t.Helper()
	config := filepath.Join(t.TempDir(), "prometheus.yml")
	require.NoError(t, os.WriteFile(config, []byte("global: {external_labels: {"+externalLabels+"}}"), 0o644))
	c := harness.Prepare(t, local.ClusterOptions{Nodes: 1, Flags: []string{"--config.file=" + config}})
	harness.Start(t, c)
	require.NoError(t, harness.Clients(t, c.Nodes)[0].Write(t.Context(), []prompb.TimeSeries{{
		Labels:  client.Labels("__name__", "x"),
		Samples: []prompb.Sample{{Timestamp: time.Now().Add(-time.Hour).UnixMilli(), Value: 1}},
	}}))
	return c.Nodes[0]
}

// guardedQuery starts Thanos Query with one or two strict endpoints, and returns a client for its guard.
func guardedQuery(t *testing.T, first, second string, flags ...string) (*client.Client, *local.Server) {
	t.Helper()
	if second != "" {
		flags = append(flags, "--endpoint-strict="+second)
	}
	thanos := harness.PrepareProgram(t, harness.BuildThanos(t), func(addr string) []string {
		return append([]string{
			"query", "--http-address=" + addr, "--grpc-address=127.0.0.1:0", "--no-query.partial-response",
			"--endpoint-strict=" + first,
		}, flags...)
	})
	guard := startGuard(t, thanos, 2)
	require.NoError(t, thanos.Start())
	return harness.Clients(t, []*local.Server{guard})[0], thanos
}

// infoOnly is an endpoint that advertises an hour of data. Without query, it responds like release
// 0.4.0.
type infoOnly struct {
	storepb.UnimplementedInfoServer

	shard string
	query bool
}

func (s infoOnly) Info(context.Context, *storepb.InfoRequest) (*storepb.InfoResponse, error) {
	oldest := time.Now().Add(-time.Hour).UnixMilli()
	set := &storepb.LabelSet{Labels: []*storepb.Label{{Name: "shard", Value: s.shard}}}
	info := &storepb.InfoResponse{
		ComponentType: "sidecar", LabelSets: []*storepb.LabelSet{set},
		Store: &storepb.StoreInfo{
			MinTime: oldest, MaxTime: math.MaxInt64,
			TsdbInfos: []*storepb.TSDBInfo{{Labels: set, MinTime: oldest, MaxTime: math.MaxInt64}},
		},
	}
	if s.query {
		info.Query = &storepb.QueryInfo{}
	}
	return info, nil
}

func serveInfo(t *testing.T, info infoOnly) (addr string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	server := grpc.NewServer()
	storepb.RegisterInfoServer(server, info)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}
