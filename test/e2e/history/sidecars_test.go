// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package history_test

import (
	"context"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// scraped returns a series with one sample per minute.
func scraped(name string, value float64, from, to time.Time) prompb.TimeSeries {
	s := prompb.TimeSeries{Labels: client.Labels("__name__", name)}
	for at := from; at.Before(to); at = at.Add(time.Minute) {
		s.Samples = append(s.Samples, prompb.Sample{Timestamp: at.UnixMilli(), Value: value})
	}
	return s
}

// TestBucketOfSidecars starts a cluster on a bucket that the Thanos sidecars of an HA pair have
// filled. The cluster queries their blocks immediately, but changes them only after `deucalion
// bucket adopt`.
func TestBucketOfSidecars(t *testing.T) {
	t.Parallel()
	p, eu1 := newBucketFixture(t), map[string]string{"cluster": "eu1"}
	now := present
	begin := now.Add(-8 * 24 * time.Hour).Truncate(48 * time.Hour)
	crash, end := begin.Add(12*time.Hour), begin.Add(24*time.Hour)
	upload := func(external map[string]string, series ...prompb.TimeSeries) string {
		return buckettest.Sidecar{Labels: external, From: begin.UnixMilli(), To: end.UnixMilli(), Series: series}.Upload(t, p.dir)
	}
	// Replica b scrapes 30 seconds later, and fills the gap after the crash of replica a.
	ofA, ofB := scraped("kept", 1, begin, crash), scraped("kept", 2, begin.Add(30*time.Second), end)
	secret := scraped("secret", 1, begin, end)
	a := upload(map[string]string{"cluster": "eu1", "replica": "a"}, ofA, secret)
	b := upload(map[string]string{"cluster": "eu1", "replica": "b"}, ofB, secret)
	eu2 := upload(map[string]string{"cluster": "eu2"}, scraped("other", 3, begin, end), secret)
	tenant := upload(map[string]string{"cluster": "eu1", "tenant": "x"}, scraped("other", 4, begin, end), secret)
	pair, others := p.objects(t, a, b), p.objects(t, eu2, tenant)
	want := client.Data{}
	buckettest.Add(want, eu1, ofA, scraped("kept", 2, crash.Add(30*time.Second), end), secret)

	c := p.cluster(t, 3)
	follower := c.Followers(harness.Leader(t, c))[0]
	for _, n := range c.Nodes {
		buckettest.AwaitSamples(t, "the deduplicated pair", want, n.Client().ReadAll)
	}
	buckettest.AwaitListed(t, follower, map[string]string{
		a: "foreign +ok", b: "foreign +ok", eu2: "other +other labels", tenant: "other +other labels",
	})
	for key, samples := range writeSamples(t, c.Nodes, now.Add(-5*time.Hour), now) {
		want[key] = samples
	}
	awaitUploaded(t, c, now.Add(-time.Hour).Truncate(2*time.Hour))
	requireAllNodesMatch := func() {
		t.Helper()
		for _, n := range c.Nodes {
			require.Empty(t, client.Diff(want, harness.ReadAll(t, n), 5), n.Name)
		}
	}

	// A delete only masks the samples of read-only blocks.
	require.NoError(t, follower.Client().Delete(t.Context(), url.Values{"match[]": {"secret"}}))
	delete(want, `{__name__="secret",cluster="eu1"}`)
	requireAllNodesMatch()
	masked := map[string]string{a: "foreign +ok, deletes await adoption", b: "foreign +ok, deletes await adoption"}
	buckettest.AwaitListed(t, follower, masked)
	for _, input := range []string{"", "no\n"} {
		out, err := buckettest.Run(t.Context(), follower, input, "adopt")
		require.Error(t, err, out)
		require.Regexp(t, a+` .* rewrite\n`, out)
		require.Contains(t, out, "not confirmed, so nothing was adopted")
	}
	require.NotContains(t, runCommand(t, "bucket", "adopt", "--dry-run", "--url=http://"+follower.Addr), "Adopted")
	buckettest.AwaitListed(t, follower, masked)
	require.Equal(t, pair, p.objects(t, a, b))

	require.Contains(t, runCommand(t, "bucket", "adopt", "--yes", "--url=http://"+follower.Addr), "Adopted 2 blocks.")
	buckettest.AwaitListed(t, follower, map[string]string{
		a: "adopted +superseded, removal after .*", b: "adopted +superseded, removal after .*",
	})
	require.Equal(t, map[string][]prompb.TimeSeries{"a": {ofA}, "b": {ofB}}, p.replicas(t),
		"each replica must be rewritten separately")
	requireAllNodesMatch()
	require.Equal(t, others, p.objects(t, eu2, tenant))
	require.Contains(t, runCommand(t, "bucket", "verify", "--url=http://"+follower.Addr), "Verified ")
}

// objects returns the content of every object of the given blocks, by file name.
func (p bucketFixture) objects(t *testing.T, blocks ...string) map[string]string {
	t.Helper()
	all := map[string]string{}
	for _, id := range blocks {
		require.NoError(t, filepath.WalkDir(filepath.Join(p.dir, id), func(file string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			content, err := os.ReadFile(file)
			all[file] = string(content)
			return err
		}))
	}
	return all
}

// replicas returns the series in the blocks that have a replica label and no deletion mark, by the
// value of that label.
func (p bucketFixture) replicas(t *testing.T) (all map[string][]prompb.TimeSeries) {
	t.Helper()
	harness.Await(t, time.Minute, "a consistent listing of the bucket", func(ctx context.Context) error {
		all = map[string][]prompb.TimeSeries{}
		blocks, err := buckettest.Blocks(p.dir)
		for id, b := range blocks {
			if replica := b.Thanos.Labels["replica"]; replica != "" && b.Mark == nil {
				series, err := buckettest.ReadBlock(ctx, filepath.Join(p.dir, id))
				require.NoError(t, err)
				all[replica] = append(all[replica], series...)
			}
		}
		return err
	})
	return all
}

// TestBucketVerify flips one byte in each data file of blocks with and without checksums.
func TestBucketVerify(t *testing.T) {
	t.Parallel()
	p := newBucketFixture(t)
	begin := present.Add(-8 * 24 * time.Hour).Truncate(2 * time.Hour)
	var blocks []string
	listed := map[string]string{}
	for _, checksums := range []bool{true, false} {
		end := begin.Add(2 * time.Hour)
		id := buckettest.Sidecar{
			Labels: map[string]string{"cluster": "eu1"}, From: begin.UnixMilli(), To: end.UnixMilli(),
			Series: []prompb.TimeSeries{scraped("m", 1, begin, end)}, Checksums: checksums,
		}.Upload(t, p.dir)
		blocks, listed[id], begin = append(blocks, id), "foreign +ok", end
	}
	n := p.cluster(t, 1).Nodes[0]
	buckettest.AwaitListed(t, n, listed)
	requireVerifyResults(t, n, blocks, "")
	for _, id := range blocks {
		for _, name := range []string{"chunks/000001", "index"} {
			file := filepath.Join(p.dir, id, name)
			intact, err := os.ReadFile(file)
			require.NoError(t, err)
			corrupt := slices.Clone(intact)
			corrupt[20] ^= 1 // This byte is in the first chunk, or in the symbol table of the index.
			require.NoError(t, os.WriteFile(file, corrupt, 0o666))
			requireVerifyResults(t, n, blocks, id)
			require.NoError(t, os.WriteFile(file, intact, 0o666))
		}
	}
	requireVerifyResults(t, n, blocks, "")
}

// requireVerifyResults checks that `deucalion bucket verify` fails for the corrupt block, if there
// is one, and succeeds for all others.
func requireVerifyResults(t *testing.T, n *local.Server, blocks []string, corrupt string) {
	t.Helper()
	out, err := buckettest.Run(t.Context(), n, "", "verify")
	require.Equal(t, corrupt != "", err != nil, "%v: %s", err, out)
	for _, id := range blocks {
		verdict := "ok"
		if id == corrupt {
			verdict = "FAILED"
		}
		require.Contains(t, out, fmt.Sprintf("%s  %s", id, verdict))
	}
}
