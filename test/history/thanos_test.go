// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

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

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/client"
	"github.com/deucaliondb/deucalion/test/harness"
	"github.com/deucaliondb/deucalion/test/local"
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

func freeAddress(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	return l.Addr().String()
}

// newS3 is like newBucketFixture, but uses an S3 bucket if DEUCALION_MINIO names a MinIO binary.
// The returned function starts or restarts the server. It is nil without MinIO.
func newS3(t *testing.T) (p bucketFixture, start func() *local.Process) {
	t.Helper()
	p = newBucketFixture(t)
	minio := os.Getenv("DEUCALION_MINIO")
	if minio == "" {
		return p, nil
	}
	addr := freeAddress(t)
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
// cluster must report the foreign changes. DEUCALION_THANOS must name a Thanos binary, because no
// distribution packages one.
func TestThanos(t *testing.T) {
	thanos := os.Getenv("DEUCALION_THANOS")
	if thanos == "" {
		t.Skip("DEUCALION_THANOS is not set")
	}
	p, serve := newS3(t)
	if serve != nil {
		serve()
	}
	c := p.cluster(t, 3)
	end := lastHalfHour()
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
		p.awaitBlocks(t, before(want, last), 2+24)
		store, storeHTTP := freeAddress(t), freeAddress(t)
		startProgram(t, store, nil, thanos, "store", "--data-dir="+t.TempDir(), "--objstore.config-file="+p.config,
			"--grpc-address="+store, "--http-address="+storeHTTP)
		for _, endpoint := range []string{store, c.Nodes[1].Addr} {
			query := freeAddress(t)
			startProgram(t, query, nil, thanos, "query", "--endpoint="+endpoint, "--http-address="+query,
				"--grpc-address="+freeAddress(t))
			requireSameResults(t, c.Nodes[0].Client(), client.New("http://"+query), start, last)
		}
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

	out, err := exec.CommandContext(t.Context(), thanos, "compact", "--data-dir="+t.TempDir(),
		"--objstore.config-file="+p.config, "--consistency-delay=0s", "--http-address="+freeAddress(t)).CombinedOutput()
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

// requireSameResults runs the same queries on both servers and compares the results.
func requireSameResults(t *testing.T, want, have *client.Client, start, end time.Time) {
	t.Helper()
	defer want.Close()
	defer have.Close()
	from, to := start.Add(time.Hour).UnixMilli(), end.Add(-time.Minute).UnixMilli()
	for _, expr := range []string{
		`sum by (i) (m)`, `sum by (i) (rate(m[10m]))`, `sum(count_over_time(m{i="1"}[2h]))`, `max(max_over_time(m[1d]))`,
	} {
		wanted, err := want.QueryRange(t.Context(), expr, from, to, "600")
		require.NoError(t, err)
		// Retry, because Thanos Query must first discover its stores.
		harness.Await(t, time.Minute, "the same result for "+expr, func(ctx context.Context) error {
			got, err := have.QueryRange(ctx, expr, from, to, "600")
			if err == nil && got.String() != wanted.String() {
				err = fmt.Errorf("want %.500s, have %.500s", wanted, got)
			}
			return err
		})
	}
}
