// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package history_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// startProgram runs a program until the end of the test, and waits until it listens on the given
// address.
func startProgram(t *testing.T, listens string, env []string, bin string, args ...string) *local.Process {
	t.Helper()
	log := filepath.Join(t.TempDir(), "log")
	p, err := local.StartProcess(bin, args, log, env...)
	require.NoError(t, err)
	t.Cleanup(func() {
		_ = p.Kill()
		if t.Failed() {
			text, _ := os.ReadFile(log)
			t.Logf("%s %v:\n%s", bin, args, text[max(0, len(text)-5000):])
		}
	})
	harness.Await(t, time.Minute, bin, func(ctx context.Context) error {
		c, err := (&net.Dialer{}).DialContext(ctx, "tcp", listens)
		if err == nil {
			err = c.Close()
		}
		return err
	})
	return p
}

// newS3 is like newBucketFixture, but uses an S3 bucket in MinIO. The returned function starts or
// restarts the server.
func newS3(t *testing.T) (p bucketFixture, start func() *local.Process) {
	t.Helper()
	p = newBucketFixture(t)
	minio := harness.Installed(t, "minio")
	addr := harness.FreeAddress(t)
	require.NoError(t, os.MkdirAll(p.dir, 0o755))
	start = func() *local.Process {
		env := []string{"MINIO_ROOT_USER=test", "MINIO_ROOT_PASSWORD=testtest", "MINIO_UPDATE=off", "MINIO_BROWSER=off"}
		return startProgram(t, addr, env, minio, "server", "--quiet", "--address="+addr, filepath.Dir(p.dir))
	}
	require.NoError(t, os.WriteFile(p.config,
		fmt.Appendf(nil, "type: S3\nconfig: {bucket: %s, endpoint: %q, access_key: test, secret_key: testtest, insecure: true, region: us-east-1, bucket_lookup_type: path}\n",
			filepath.Base(p.dir), addr), 0o600))
	return p, start
}

// Thanos must return the same query results as the cluster, both from the bucket and from the
// cluster's Store API. If Thanos Compact runs on the bucket, no samples may be lost, and the
// cluster must report the foreign changes.
func TestThanos(t *testing.T) {
	thanos := harness.BuildThanos(t)
	p, serve := newS3(t)
	serve()
	c := p.cluster(t, 3)
	// Thanos Compact has work only if the cluster leaves it more than 8 hours of two-hour blocks.
	end := present
	start := end.Add(-5 * 24 * time.Hour)
	want := client.Data{}
	for i := range 6 {
		for key, samples := range writeSamples(t, c.Nodes, start.Add(time.Duration(i)*20*time.Hour),
			start.Add(time.Duration(i+1)*20*time.Hour)) {
			want[key] = append(want[key], samples...)
		}
		require.NoError(t, harness.Leader(t, c).Kill())
		harness.Start(t, c)
	}
	last := end.Add(-time.Hour).Truncate(2 * time.Hour)
	compare := func(what string) {
		t.Helper()
		t.Log(what)
		p.awaitBlocks(t, before(want, last), 2+24+1) // The import may stay beside a larger block.
		p.requireThanosMatches(t, thanos, c.Nodes[0], c.Nodes[1], start, last,
			`sum by (i) (m)`, `sum by (i) (rate(m[10m]))`, `sum(count_over_time(m{i="1"}[2h]))`, `max(max_over_time(m[1d]))`)
	}
	compare("joined")

	cl := c.Nodes[1].Client()
	defer cl.Close()
	require.NoError(t, cl.Delete(t.Context(), url.Values{"match[]": {`m{i="3"}`}}))
	delete(want, `{__name__="m",cluster="eu1",i="3"}`)
	compare("after a delete")

	dir, more := oldBlock(t, start.Add(-24*time.Hour), start)
	runCommand(t, "import", "--url=http://"+c.Nodes[2].Addr, dir)
	key := `{__name__="m",cluster="eu1",i="1"}`
	want[key] = append(more, want[key]...)
	compare("after an import")

	out, err := exec.CommandContext(t.Context(), thanos, "compact", "--data-dir="+t.TempDir(), "--compact.enable-vertical-compaction",
		"--objstore.config-file="+p.config, "--consistency-delay=0s", "--http-address="+harness.FreeAddress(t)).CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.NoError(t, harness.Leader(t, c).Kill()) // A new leader lists the bucket immediately.
	harness.Start(t, c)
	compare("after Thanos Compact")
	harness.Await(t, time.Minute, "the cluster to detect the changes of Thanos Compact", func(ctx context.Context) error {
		for _, n := range c.Nodes {
			if m, err := n.Client().Metrics(ctx); err == nil && m.Sum("deucalion_ship_foreign_changes_total") > 0 {
				return nil
			}
		}
		return errors.New("no node has counted a foreign change")
	})

	for _, n := range c.Nodes {
		require.NoError(t, n.Kill())
	}
	one := p.cluster(t, 1)
	runCommand(t, "restore", "--from="+p.config, "--url=http://"+one.Nodes[0].Addr)
	require.Empty(t, client.Diff(before(want, last), before(harness.ReadAll(t, one.Nodes[0]), last), 5))
}

// Thanos cannot decode the chunk encodings that hold start timestamps, so neither uploaded blocks
// nor the Store API may contain them.
func TestThanosWithStartTimestamps(t *testing.T) {
	thanos, p := harness.BuildThanos(t), newBucketFixture(t)
	c := p.cluster(t, 1, "--enable-feature=st-storage")
	n := c.Nodes[0]
	end := present // Compaction would convert the chunks too.
	start, last := end.Add(-8*time.Hour), end.Add(-time.Hour).Truncate(2*time.Hour)
	cl := harness.Clients(t, c.Nodes)[0]
	for at, i := start, int64(0); at.Before(end); at, i = at.Add(4*time.Minute), i+1 {
		ms, h := at.UnixMilli(), tsdbutil.GenerateTestHistogram(i)
		require.NoError(t, cl.WriteStarts(t.Context(), []prompb.TimeSeries{
			{Labels: client.Labels("__name__", "m"), Samples: []prompb.Sample{{Timestamp: ms, Value: float64(i)}}},
			{Labels: client.Labels("__name__", "h"), Histograms: []prompb.Histogram{prompb.FromIntHistogram(ms, h)}},
			{Labels: client.Labels("__name__", "fh"), Histograms: []prompb.Histogram{prompb.FromFloatHistogram(ms, h.ToFloat(nil))}},
		}, func(string, int64) int64 { return start.UnixMilli() - 1 }))
	}
	awaitUploaded(t, c, last)
	p.requireThanosMatches(t, thanos, n, n, start, last, `sum(m)`, `sum(histogram_count(h))`, `sum(histogram_sum(fh))`)
}

// requireThanosMatches compares the results of the node want with those of Thanos Query, which
// reads first from a Thanos Store on the bucket, and then from the Store API of source.
func (p bucketFixture) requireThanosMatches(t *testing.T, thanos string, want, source *local.Server, start, end time.Time, exprs ...string) {
	t.Helper()
	store := harness.FreeAddress(t)
	gateway := startProgram(t, store, nil, thanos, "store", "--data-dir="+t.TempDir(), "--objstore.config-file="+p.config,
		"--grpc-address="+store, "--http-address=127.0.0.1:0")
	for _, endpoint := range []string{store, source.Addr} {
		addr := harness.FreeAddress(t)
		query := startProgram(t, addr, nil, thanos, "query", "--endpoint-strict="+endpoint, "--no-query.partial-response",
			"--http-address="+addr, "--grpc-address=127.0.0.1:0")
		requireSameResults(t, want.Client(), client.New("http://"+addr), start, end, exprs)
		require.NoError(t, query.Kill())
	}
	require.NoError(t, gateway.Kill())
}

// requireSameResults runs the same queries on both servers and compares the results.
func requireSameResults(t *testing.T, want, have *client.Client, start, end time.Time, exprs []string) {
	t.Helper()
	defer want.Close()
	defer have.Close()
	from, to := start.Add(time.Hour).UnixMilli(), end.Add(-time.Minute).UnixMilli()
	for _, expr := range exprs {
		wanted, err := want.QueryRange(t.Context(), expr, from, to, "600")
		require.NoError(t, err)
		require.NotEmpty(t, wanted.Series, expr)
		// Retry, because Thanos Query must first discover its stores.
		harness.Await(t, time.Minute, "the same result for "+expr, func(context.Context) error {
			// Each query has its own deadline, so that a failure shows the last difference.
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			got, err := have.QueryRange(ctx, expr, from, to, "600")
			if err == nil && got.String() != wanted.String() {
				err = fmt.Errorf("want %.500s, have %.500s", wanted, got)
			}
			return err
		})
	}
}
