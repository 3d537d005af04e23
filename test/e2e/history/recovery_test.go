// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package history_test

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

func sorted(d client.Data) client.Data {
	for _, samples := range d {
		slices.SortFunc(samples, func(a, b client.Sample) int { return cmp.Compare(a.T, b.T) })
	}
	return d
}

// runCommand runs a deucalion command, requires it to succeed, and returns its output.
func runCommand(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), os.Getenv("DEUCALION_BIN"), args...).CombinedOutput()
	require.NoError(t, err, "%s", out)
	return string(out)
}

// documentedCommand returns the arguments of the command in docs/how-to/backup.md that starts with
// prefix, with the given backup location and server address filled in.
func documentedCommand(t *testing.T, prefix, location, addr string) []string {
	t.Helper()
	text, err := os.ReadFile("../../../docs/how-to/backup.md")
	require.NoError(t, err)
	line := regexp.MustCompile("(?m)^ *deucalion (" + prefix + ".*)$").FindStringSubmatch(string(text))
	require.NotNil(t, line, prefix)
	args := strings.Fields(strings.NewReplacer("/backups", location, "backups.yml", location).Replace(line[1]))
	if addr != "" {
		args = append(args, "--url="+addr)
	}
	return args
}

// bucketFixture is a bucket that outlives a cluster, with the configuration files of a cluster that
// uses it.
type bucketFixture struct{ dir, config, prometheus string }

func newBucketFixture(t *testing.T) bucketFixture {
	t.Helper()
	dir := t.TempDir()
	p := bucketFixture{filepath.Join(dir, "bucket"), filepath.Join(dir, "objstore.yml"), filepath.Join(dir, "prometheus.yml")}
	require.NoError(t, os.WriteFile(p.config, fmt.Appendf(nil, "type: FILESYSTEM\nconfig: {directory: %q}\n", p.dir), 0o600))
	require.NoError(t, os.WriteFile(p.prometheus, []byte("global: {external_labels: {cluster: eu1}}\n"), 0o600))
	return p
}

func (p bucketFixture) cluster(t *testing.T, nodes int, flags ...string) *local.Cluster {
	t.Helper()
	c := harness.Prepare(t, local.ClusterOptions{
		Nodes: nodes, Flags: append(flags, "--objstore.config-file="+p.config, "--config.file="+p.prometheus),
	})
	harness.Start(t, c)
	return c
}

// present is the time of the newest samples. The layout of the blocks depends on it, so it is fixed.
// It is just before the end of a two-day compaction window, so that the blocks of the preceding 47
// hours are not compacted.
var present = time.Date(2025, 12, 31, 23, 30, 0, 0, time.UTC)

// writeSamples writes five series with one sample per minute in [from, to), and returns the
// samples. It retries each request on the next server until one accepts it.
func writeSamples(t *testing.T, servers []*local.Server, from, to time.Time) client.Data {
	t.Helper()
	all := client.Data{}
	const step = 20 * time.Minute
	for at := from; at.Before(to); at = at.Add(step) {
		s := make([]prompb.TimeSeries, 5)
		for i := range s {
			s[i].Labels = client.Labels("__name__", "m", "i", fmt.Sprint(i))
			for x := at; x.Before(at.Add(step)) && x.Before(to); x = x.Add(time.Minute) {
				v := float64(x.Unix() * int64(i))
				s[i].Samples = append(s[i].Samples, prompb.Sample{Timestamp: x.UnixMilli(), Value: v})
				key := client.Key(append(slices.Clip(s[i].Labels), client.Labels("cluster", "eu1")...))
				all[key] = append(all[key], client.Sample{T: x.UnixMilli(), Bits: math.Float64bits(v)})
			}
		}
		s[0].Exemplars = []prompb.Exemplar{
			{Labels: client.Labels("trace", at.Format(time.TimeOnly)), Timestamp: at.UnixMilli(), Value: 1},
		}
		body, err := client.EncodeRequest(&prompb.WriteRequest{
			Timeseries: s, Metadata: []prompb.MetricMetadata{{MetricFamilyName: "m", Help: "restored help text"}},
		})
		require.NoError(t, err)
		n := 0
		harness.Await(t, time.Minute, "a server to accept the write", func(ctx context.Context) error {
			n++
			resp, err := servers[n%len(servers)].Client().WriteBody(ctx, body)
			if err != nil {
				return err
			}
			return resp.Err()
		})
	}
	return all
}

// TestDisasterRecovery repeatedly kills the leader while the cluster uploads blocks, and then loses
// all nodes. A restored cluster must have all samples up to the backup or, without a backup, up to
// the last uploaded range.
func TestDisasterRecovery(t *testing.T) {
	t.Parallel()
	p := newBucketFixture(t)
	c := p.cluster(t, 3)
	end := present
	start := end.Add(-20 * time.Hour)
	for i := range 5 {
		writeSamples(t, c.Nodes, start.Add(time.Duration(i)*4*time.Hour), start.Add(time.Duration(i+1)*4*time.Hour))
		require.NoError(t, harness.Leader(t, c).Kill())
		harness.Start(t, c)
	}
	last := end.Add(-time.Hour).Truncate(2 * time.Hour)
	awaitUploaded(t, c, last)
	requireEachRangeOnce(t, p, start, last)

	require.Contains(t, runCommand(t, documentedCommand(t, "backup --", p.dir, c.Nodes[1].Addr)...), "backup 2")
	writeSamples(t, c.Nodes, end, end.Add(time.Minute))
	require.Regexp(t, "^(?s).*backup 2.* is good: 1[01] blocks",
		runCommand(t, documentedCommand(t, "backup --", p.config, c.Nodes[2].Addr)...)+
			runCommand(t, documentedCommand(t, "backup verify", p.dir, "")...))
	want := harness.ReadAll(t, c.Nodes[0])
	exemplars, err := c.Nodes[0].Client().Get(t.Context(), "/api/v1/query_exemplars?query=m&start=0&end=9999999999", nil)
	require.NoError(t, err)
	for _, n := range c.Nodes {
		require.NoError(t, n.Kill())
	}

	fresh := p.cluster(t, 3)
	out := runCommand(t, documentedCommand(t, "restore", p.config, fresh.Nodes[2].Addr)...)
	require.Contains(t, out, "Restore complete")
	for _, n := range fresh.Nodes {
		require.Empty(t, client.Diff(want, harness.ReadAll(t, n), 5), n.Name)
	}
	cl := fresh.Nodes[0].Client()
	defer cl.Close()
	restored, err := cl.Get(t.Context(), "/api/v1/query_exemplars?query=m&start=0&end=9999999999", nil)
	require.NoError(t, err)
	require.JSONEq(t, string(exemplars.Body), string(restored.Body))
	metadata, err := cl.Get(t.Context(), "/api/v1/metadata", nil)
	require.NoError(t, err)
	require.Contains(t, string(metadata.Body), "restored help text")

	require.NoError(t, os.RemoveAll(filepath.Join(p.dir, "backup")))
	// This cluster has a bucket of its own. With the old bucket, it would also query the later
	// samples.
	one := newBucketFixture(t).cluster(t, 1)
	until := start.Add(5*time.Hour + 30*time.Second)
	runCommand(t, "restore", "--from="+p.dir, "--url=http://"+one.Nodes[0].Addr, "--until="+until.Format(time.RFC3339))
	require.Empty(t, client.Diff(before(want, until), harness.ReadAll(t, one.Nodes[0]), 5))
	runCommand(t, "restore", "--from="+p.dir, "--url=http://"+one.Nodes[0].Addr)
	require.Empty(t, client.Diff(before(want, last), harness.ReadAll(t, one.Nodes[0]), 5))
}

func awaitUploaded(t *testing.T, c *local.Cluster, last time.Time) {
	t.Helper()
	harness.Await(t, 2*time.Minute, "all completed ranges to be uploaded", func(ctx context.Context) error {
		m, err := c.Nodes[0].Client().Metrics(ctx)
		if err == nil && m.Sum("deucalion_ship_until_timestamp_seconds") < float64(last.Unix()-60) {
			err = fmt.Errorf("uploaded until %v, want %v", m.Sum("deucalion_ship_until_timestamp_seconds"), last.Unix())
		}
		return err
	})
}

func before(all client.Data, end time.Time) client.Data {
	out := client.Data{}
	for key, samples := range all {
		out[key] = slices.DeleteFunc(slices.Clone(samples), func(s client.Sample) bool { return s.T >= end.UnixMilli() })
	}
	return out
}

// requireEachRangeOnce checks that the blocks in the bucket come to cover the time from start to end
// without gaps or overlaps. If a leader is killed between an upload and its catalog entry, the next
// leader may upload the range again and compact the two blocks, so the check has to wait.
func requireEachRangeOnce(t *testing.T, p bucketFixture, start, end time.Time) {
	t.Helper()
	b, err := bucket.OpenPath(p.config)
	require.NoError(t, err)
	var blocks []*bucket.Meta
	harness.Await(t, time.Minute, "the bucket to have each range once", func(ctx context.Context) (err error) {
		if blocks, err = bucket.List(ctx, b, slog.New(slog.DiscardHandler)); err != nil {
			return err
		}
		slices.SortFunc(blocks, func(a, b *bucket.Meta) int { return cmp.Compare(a.MinTime, b.MinTime) })
		at := start.Truncate(2 * time.Hour)
		for _, m := range blocks {
			if next := at.Add(2 * time.Hour); m.MinTime == at.UnixMilli() && m.MaxTime == next.UnixMilli() {
				at = next
				continue
			}
			return fmt.Errorf("block %s covers [%d, %d), want two hours from %d", m.ULID, m.MinTime, m.MaxTime, at.UnixMilli())
		}
		if !at.Equal(end) {
			return fmt.Errorf("the blocks end at %s, want %s", at, end)
		}
		return nil
	})
	want := []string{"deucalion/"} // The directory of the owner record.
	for _, m := range blocks {
		require.Equal(t, map[string]string{"cluster": "eu1"}, m.Thanos.Labels)
		// The sources include the block itself. The others stay for the deletion grace period.
		for _, id := range m.Compaction.Sources {
			want = append(want, id.String()+"/")
		}
	}
	var names []string
	require.NoError(t, b.Iter(t.Context(), "", func(name string) error {
		names = append(names, name)
		return nil
	}))
	require.ElementsMatch(t, want, names, "failed uploads must leave nothing behind")
}
