// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && record

package upgrade_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/upgrade"
)

// pack writes a fixture: an archive of dir, and the expected results as JSON.
func pack(t *testing.T, release, dir string, results any) {
	t.Helper()
	require.NoFileExists(t, release+".tar.gz", "a fixture must never be regenerated")
	cmd := exec.CommandContext(t.Context(), "bash", "-c",
		`tar --create --sparse --hole-detection=raw --sort=name --owner=0 --group=0 --numeric-owner -C "$0" . | gzip -9 -n`, dir)
	out, err := os.Create(release + ".tar.gz")
	require.NoError(t, err)
	defer out.Close()
	cmd.Stdout = out
	require.NoError(t, cmd.Run())
	writeJSON(t, release, results)
}

func writeJSON(t *testing.T, release string, results any) {
	t.Helper()
	require.NoFileExists(t, release+".json", "a fixture must never be regenerated")
	b, err := json.Marshal(results)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(release+".json", b, 0o666))
}

// TestMakeBucket records a bucket with uploaded blocks and a backup.
func TestMakeBucket(t *testing.T) {
	out := outputDir(t)
	bucket := t.TempDir()
	config := filepath.Join(t.TempDir(), "bucket.yml")
	require.NoError(t, os.WriteFile(config, fmt.Appendf(nil, "type: FILESYSTEM\nconfig: {directory: %q}\n", bucket), 0o600))
	cluster := harness.Prepare(t, local.ClusterOptions{Nodes: 1, Flags: []string{
		"--config.file=" + externalLabelsConfig(t), "--objstore.config-file=" + config,
	}})
	s := cluster.Nodes[0]
	start(t, s)
	releaseLevel(t, cluster)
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
	pack(t, filepath.Join(out, "bucket"), bucket, upgrade.Results{Data: readAll(t, s)})
}

// playScripts sends the steps that belong to the snapshot, or else those that belong to the log. It
// interleaves the runs so that none finds the clock ahead of its own samples.
func playScripts(t *testing.T, s *local.Server, snapshot bool) {
	t.Helper()
	type write struct {
		clock  int64
		series []prompb.TimeSeries
	}
	var writes []write
	for _, r := range scriptRuns(t) {
		for i, step := range r.all {
			if i < r.inSnapshot != snapshot {
				continue
			}
			w := write{clock: r.timestamp(step.newest)}
			for _, name := range step.series {
				w.series = append(w.series, prompb.TimeSeries{
					Labels:  r.labels(name, "prometheus_replica", step.replica),
					Samples: []prompb.Sample{{Timestamp: r.timestamp(step.second), Value: step.value}},
				})
			}
			writes = append(writes, w)
		}
	}
	slices.SortStableFunc(writes, func(a, b write) int { return cmp.Compare(a.clock, b.clock) })
	for _, w := range writes {
		send(t, s, &prompb.WriteRequest{Timeseries: w.series})
	}
}

// TestMakeElections records a data directory with the runs of all election scripts. Only
// test/tools/scripts/fixture.sh runs it.
func TestMakeElections(t *testing.T) {
	out := outputDir(t)
	s := prepareNodeWithFlags(t, []string{replicaLabelFlag})
	start(t, s)
	harness.AwaitLevel(t, entry.Level, s)
	playScripts(t, s, true)
	require.NoError(t, s.Stop()) // A clean shutdown takes a snapshot.
	start(t, s)
	snapshots := snapshotDirs(t, s.Dir)
	playScripts(t, s, false)
	results := queryResults(t, s)
	require.NoError(t, s.Kill())
	require.Equal(t, snapshots, snapshotDirs(t, s.Dir), "the later steps must be only in the log")
	checkScripts(t, results.Data)
	require.NoError(t, os.RemoveAll(filepath.Join(s.Dir, "live")))
	pack(t, filepath.Join(out, "elections"), s.Dir, results)
}

// outputDir returns the directory from which fixture.sh collects the recordings of a release.
func outputDir(t *testing.T) string {
	dir := os.Getenv("DEUCALION_FIXTURE")
	require.NotEmpty(t, dir, "run test/tools/scripts/fixture.sh")
	return dir
}

// TestMakeFixture records the data directory of a release. Only test/tools/scripts/fixture.sh runs it.
func TestMakeFixture(t *testing.T) {
	out := outputDir(t)
	most, early, config := newEndpoints(t)
	s := prepareNodeWithFlags(t, []string{"--enable-feature=st-storage", replicaLabelFlag}, config)
	start(t, s)
	harness.AwaitLevel(t, entry.Level, s)
	eraseOne(t, s)
	importBlock(t, s, "old", -30*60)
	writeSamples(t, s, 0, 100)
	// Idle for an hour by the end of these writes, but too new for a retention cutoff to drop it first.
	writeOne(t, s, "ended", base+100*60_000)
	writeSamples(t, s, 100, 180)
	writeHAPair(t, s, 120, 180)
	deleteSamples(t, s, "counter", 30, 60)
	most.await(t, "counter", 36)
	early.await(t, "counter", 36)
	awaitForgotten(t, s)
	awaitPositionsPersisted(t, s, most, early)
	heldInSnapshot.write(t, s)
	writeOvertakingMarker(t, s, "overtaken_in_snapshot")
	writeExemplars(t, s, 170, 160)
	require.NoError(t, s.Stop()) // A clean shutdown takes a snapshot.
	early.startRejecting()
	start(t, s)
	writeSamples(t, s, 180, 240) // Everything from here on is only in the Raft log.
	writeHAPair(t, s, 180, 240)
	send(t, s, &prompb.WriteRequest{Timeseries: []prompb.TimeSeries{{
		Labels:    client.Labels("__name__", "gone"),
		Exemplars: []prompb.Exemplar{{Labels: client.Labels("trace_id", "deleted"), Timestamp: base + 200*60_000}},
	}}})
	require.Contains(t, string(queryResults(t, s).Exemplars), "deleted")
	deleteSamples(t, s, "gone", 0, 240)
	writeOutOfOrder(t, s)
	writeExemplars(t, s, 165, 45) // The second is within the window of 160, but not of 170.
	writeOvertakingMarker(t, s, "overtaken_in_log")
	importBlock(t, s, "older", -60*60)
	most.await(t, "counter", 48+4)
	awaitPositionsPersisted(t, s, most)
	most.startRejecting()
	writeUnsent(t, s)
	heldInSnapshot.requireStored(t, s, 2, 3)
	// Keep the series active. A node forgets idle series at a time that a test cannot predict, which
	// changes the series counts of the replicas.
	for scrape := int64(56); scrape <= 60; scrape++ {
		send(t, s, &prompb.WriteRequest{Timeseries: heldInSnapshot.scrape("b", scrape)})
	}
	heldInSnapshot.requireStored(t, s, 2, 3, 56, 57, 58, 59, 60)
	heldInLog.write(t, s)
	renewMetadata(t, s)
	a := queryResults(t, s)
	a.Unshipped, a.Held = unsentMetric, true
	require.NoError(t, s.Kill())
	require.Zero(t, most.samples(unsentMetric)+early.samples(unsentMetric))
	require.NotContains(t, a.Data, `{__name__="gone"}`)
	require.NotContains(t, string(a.Exemplars), "deleted")
	require.Contains(t, string(a.Exemplars), "minute160")
	require.Contains(t, string(a.Exemplars), "minute165")
	require.NotContains(t, string(a.Exemplars), "minute45")
	require.Greater(t, a.Data.Len(), 250)
	require.Len(t, a.Data[`{__name__="overtaken_in_log"}`], 2)
	require.Len(t, a.Starts, 4)
	// Replica b takes over at the restart, and its held sample is stored too.
	require.Len(t, a.Data[`{__name__="paired"}`], 25)
	require.Contains(t, string(a.Senders), `"name":"b"`)
	b, err := json.MarshalIndent(a, "", " ")
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(out, "answers.json"), b, 0o666))
	// A node deletes this directory at startup anyway.
	require.NoError(t, os.RemoveAll(filepath.Join(s.Dir, "live")))
	require.NoError(t, os.CopyFS(filepath.Join(out, "data"), os.DirFS(s.Dir)))
}

func writeOne(t *testing.T, s *local.Server, metric string, at int64) {
	t.Helper()
	send(t, s, &prompb.WriteRequest{Timeseries: []prompb.TimeSeries{
		{Labels: client.Labels("__name__", metric), Samples: []prompb.Sample{{Timestamp: at, Value: 1}}},
	}})
}

// writeExemplars sends one request with an exemplar for each of the minutes.
func writeExemplars(t *testing.T, s *local.Server, minutes ...int64) {
	t.Helper()
	for _, minute := range minutes {
		x := prompb.Exemplar{Labels: client.Labels("trace_id", fmt.Sprint("minute", minute)), Timestamp: base + minute*60_000}
		send(t, s, &prompb.WriteRequest{Timeseries: []prompb.TimeSeries{
			{Labels: client.Labels("__name__", "traced"), Exemplars: []prompb.Exemplar{x}},
		}})
	}
}

// renewMetadata sends the metadata of each hour again. The retention task that runs when the
// recording is opened would otherwise expire the older metadata, and change the results.
func renewMetadata(t *testing.T, s *local.Server) {
	t.Helper()
	for i := range 4 {
		send(t, s, &prompb.WriteRequest{Metadata: []prompb.MetricMetadata{
			{MetricFamilyName: "ints", Type: prompb.MetricMetadata_HISTOGRAM, Help: fmt.Sprint("hour ", i)},
		}})
	}
}

// eraseOne writes and deletes a series, and makes s forget the delete.
func eraseOne(t *testing.T, s *local.Server) {
	t.Helper()
	writeOne(t, s, "erased", base)
	deleteSamples(t, s, "erased", 0, 0)
	c := s.Client()
	defer c.Close()
	resp, err := c.Post(t.Context(), "/api/v1/admin/tsdb/clean_tombstones", nil)
	require.NoError(t, err)
	require.Empty(t, resp.Header.Get("X-Deucalion-Warning"))
}

// writeOvertakingMarker writes a stale marker, and then the sample before it.
func writeOvertakingMarker(t *testing.T, s *local.Server, metric string) {
	t.Helper()
	const at = base + 2*hour + 3*hour/4
	send(t, s, &prompb.WriteRequest{Timeseries: []prompb.TimeSeries{{
		Labels: client.Labels("__name__", metric), Samples: []prompb.Sample{{Timestamp: at, Value: math.Float64frombits(value.StaleNaN)}},
	}}})
	writeOne(t, s, metric, at-60_000)
}

// awaitForgotten waits until s has forgotten an idle series. It keeps writing, because the
// remote-write positions, which the leader waits for, only advance with samples.
func awaitForgotten(t *testing.T, s *local.Server) {
	t.Helper()
	c := s.Client()
	defer c.Close()
	at := base + 2*hour + hour/2
	harness.Await(t, deadline, "a forget entry", func(ctx context.Context) error {
		at++
		writeOne(t, s, "ticks", at)
		resp, err := c.Get(ctx, "/metrics", nil)
		if err == nil && !bytes.Contains(resp.Body, []byte(`deucalion_fsm_entries_applied_total{kind="forget"}`)) {
			err = errNotYet
		}
		return err
	})
}
