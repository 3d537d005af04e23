// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package upgrade_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/client"
	"github.com/deucaliondb/deucalion/test/harness"
	"github.com/deucaliondb/deucalion/test/local"
	"github.com/deucaliondb/deucalion/test/upgrade"
)

// Fixtures from the first release that are not a single node's data directory. TestBucket and
// TestOutage use them.
const (
	bucketRelease = "testdata/v0.1/bucket"
	outageRelease = "testdata/v0.1/outage"
)

// outage is the recorded query result of a node that had lost quorum.
type outage struct {
	At      int64             `json:"at"` // Query time in milliseconds.
	Scraped map[string]string `json:"scraped"`
}

// pack writes a fixture: an archive of dir, and the expected results as JSON.
func pack(t *testing.T, release, dir string, results any) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-c", `tar --create --sparse --hole-detection=raw --sort=name --owner=0 --group=0 --numeric-owner -C "$0" . | gzip -9 -n`, dir)
	out, err := os.Create(release + ".tar.gz")
	require.NoError(t, err)
	defer out.Close()
	cmd.Stdout = out
	require.NoError(t, cmd.Run())
	b, err := json.Marshal(results)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(release+".json", b, 0o666))
}

func runCommand(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), os.Getenv("DEUCALION_BIN"), args...).CombinedOutput()
	require.NoError(t, err, "%s", out)
	return string(out)
}

func readAll(t *testing.T, s *local.Server) client.Data {
	t.Helper()
	c := s.Client()
	defer c.Close()
	data, err := c.At(client.Local).ReadAll(t.Context())
	require.NoError(t, err)
	return data
}

// TestBucket restores from a bucket that the first release wrote: first from its backup, and then
// from only the blocks that it had uploaded before the backup.
func TestBucket(t *testing.T) {
	if os.Getenv(fixtureEnv) != "" {
		makeBucket(t)
		return
	}
	want := recorded(t, bucketRelease).Data
	dir := t.TempDir()
	unpack(t, bucketRelease, dir)
	s := startWithLongRetention(t)
	runCommand(t, "restore", "--from="+dir, "--url=http://"+s.Addr)
	require.Empty(t, client.Diff(want, readAll(t, s), 10))

	require.NoError(t, os.RemoveAll(filepath.Join(dir, "backup")))
	s = startWithLongRetention(t)
	runCommand(t, "restore", "--from="+dir, "--url=http://"+s.Addr)
	got := readAll(t, s)
	require.NotEmpty(t, got)
	for key, samples := range got { // The newest time range had not been uploaded.
		require.Equal(t, want[key][:len(samples)], samples, key)
		require.Greater(t, len(samples), len(want[key])/2)
	}
}

// startWithLongRetention starts a node whose retention is long enough to keep the fixture's
// samples.
func startWithLongRetention(t *testing.T) *local.Server {
	t.Helper()
	s := harness.Prepare(t, local.ClusterOptions{Nodes: 1, Flags: []string{"--config.file=" + externalLabelsConfig(t), "--storage.tsdb.retention.time=100y"}}).Nodes[0]
	start(t, s)
	return s
}

// externalLabelsConfig writes a configuration file with the external labels of the cluster that
// owns the recorded buckets, and returns its path.
func externalLabelsConfig(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "c.yml")
	require.NoError(t, os.WriteFile(file, []byte("global: {external_labels: {cluster: eu1}}\n"), 0o600))
	return file
}

func makeBucket(t *testing.T) {
	bucket := t.TempDir()
	config := filepath.Join(t.TempDir(), "bucket.yml")
	require.NoError(t, os.WriteFile(config, fmt.Appendf(nil, "type: FILESYSTEM\nconfig: {directory: %q}\n", bucket), 0o600))
	s := harness.Prepare(t, local.ClusterOptions{Nodes: 1, Flags: []string{"--config.file=" + externalLabelsConfig(t), "--objstore.config-file=" + config}}).Nodes[0]
	start(t, s)
	for from := int64(0); from < 600; from += 60 {
		send(t, s, &prompb.WriteRequest{Timeseries: testSeries(from, from+60)})
	}
	c := s.Client()
	defer c.Close()
	harness.Await(t, deadline, "the block uploads", func(ctx context.Context) error {
		m, err := c.Metrics(ctx)
		if err == nil && m.Sum("deucalion_ship_until_timestamp_seconds") < float64(base/1000+8*3600) {
			err = errNotYet
		}
		return err
	})
	runCommand(t, "backup", "--to="+bucket, "--url=http://"+s.Addr)
	pack(t, bucketRelease, bucket, upgrade.Answers{Data: readAll(t, s)})
}

// TestOutage starts three nodes on data directories that the first release left during an outage.
// Two nodes were killed, and the third kept scraping in island mode (degraded mode without quorum)
// until it was killed too. Every node must return the scrapes from before and during the outage.
func TestOutage(t *testing.T) {
	target := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "answer 42") }))
	t.Cleanup(target.Close)
	dir := t.TempDir()
	file := filepath.Join(dir, "c.yml")
	recording := os.Getenv(fixtureEnv) != ""
	scrapes := "[]" // New scrapes would only interfere with the comparison.
	if recording {
		scrapes = fmt.Sprintf("[{job_name: j, static_configs: [{targets: ['a:1']}], proxy_url: 'http://%s'}]", target.Listener.Addr())
	}
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, "global: {scrape_interval: 1s, scrape_timeout: 1s}\nscrape_configs: %s\n", scrapes), 0o600))
	c := harness.Prepare(t, local.ClusterOptions{Dir: dir, Flags: []string{"--config.file=" + file, "--cluster.island-after=5s"}})
	// scraped returns values by timestamp. It uses PromQL because samples that were scraped in
	// island mode are visible only to queries.
	scraped := func(s *local.Server, at int64) map[string]string {
		cl := s.Client()
		defer cl.Close()
		r, err := cl.At(client.Local).Query(t.Context(), "answer[5m]", at)
		require.NoError(t, err)
		out := map[string]string{}
		for _, x := range r.Series {
			for _, p := range x.Points {
				out[p.T.String()] = p.Value
			}
		}
		return out
	}
	if recording {
		harness.Start(t, c)
		time.Sleep(5 * time.Second)
		for _, n := range c.Nodes[:2] {
			require.NoError(t, n.Kill())
		}
		time.Sleep(15 * time.Second)
		now := time.Now().UnixMilli()
		data := outage{now, scraped(c.Nodes[2], now)}
		require.Greater(t, len(data.Scraped), 10)
		require.NoError(t, c.Nodes[2].Kill())
		all := t.TempDir()
		for _, n := range c.Nodes {
			require.NoError(t, os.RemoveAll(filepath.Join(n.Dir, "live")))
			require.NoError(t, os.CopyFS(filepath.Join(all, n.Name), os.DirFS(n.Dir)))
		}
		pack(t, outageRelease, all, data)
		return
	}
	var want outage
	b, err := os.ReadFile(outageRelease + ".json")
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(b, &want))
	all := t.TempDir()
	unpack(t, outageRelease, all)
	for _, n := range c.Nodes {
		require.NoError(t, os.RemoveAll(n.Dir))
		require.NoError(t, os.CopyFS(n.Dir, os.DirFS(filepath.Join(all, n.Name))))
	}
	harness.Start(t, c)
	for _, n := range c.Nodes {
		harness.Await(t, deadline, n.Name+" to have the scrapes of the outage", func(context.Context) error {
			got := scraped(n, want.At)
			for at, value := range want.Scraped {
				if got[at] != value {
					return fmt.Errorf("%w: %d of %d scrapes", errNotYet, len(got), len(want.Scraped))
				}
			}
			return nil
		})
	}
}
