// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package runbook_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/testkit/residue"
)

const (
	erasePage = "samples.md"
	// leaked has characters that JSON and URLs escape.
	leaked        = "<jane.doe@example.org>"
	warningHeader = "X-Deucalion-Warning"
)

// TestEraseLeakedValue follows the how-to on three nodes with a bucket, and then searches every file.
// TestBucketForgetsErasedSelector in the simulation covers a selector that has the value.
func TestEraseLeakedValue(t *testing.T) {
	s := newSite(t)
	s.useBucket()
	nodes := s.newCluster(3)
	n, oldBackups, newBackups := nodes[0], s.TempDir(), s.TempDir()
	s.leak(n)
	s.writeHistory(n)
	s.run("backup", n.url(), "--to="+oldBackups)
	s.post(n, "snapshot", nil)
	s.readLeak(nodes...)
	s.restartAll(nodes) // A shutdown takes a Raft snapshot.
	for _, n := range nodes {
		s.requireLeakIn(n.Dir, "live", "snapshots-raft", "raft/wal", "snapshots", "imports", "objstore-cache")
	}
	s.requireLeakIn(s.bucket, ".")
	s.requireLeakIn(oldBackups, ".")

	p := section(t, erasePage, "erase-it-from-the-nodes")
	selector := regexp.MustCompile(`'match\[\]=(.*)'`).FindStringSubmatch(p.text)[1]
	require.Contains(t, s.run(p.command("delete-series", n.url(), "--match="+selector)...), "of 1 series")
	s.deleteLeak(n, selector)
	require.Contains(t, s.run(p.command("clean-tombstones", n.url())...), "Cleaned the tombstones")
	for _, name := range regexp.MustCompile(`\d{8}T\d{6}Z-\w+`).FindAllString(s.run(p.command("snapshot list", n.url())...), 1) {
		s.run(p.command("snapshot delete", name, n.url())...)
	}
	for _, n := range nodes {
		for _, file := range residue.Files(t, n.Dir, leaked) {
			require.Contains(t, file, "objstore-cache", "on %s after the cleanup", n.Name)
		}
	}

	leader := s.awaitVoters(nodes...)
	s.await("the blocks to be rewritten and marked", func(context.Context) error {
		blocks, err := buckettest.Blocks(s.bucket)
		for _, file := range residue.Files(t, s.bucket, leaked) {
			if b := blocks[filepath.Dir(file)]; b.Mark == nil {
				return fmt.Errorf("%s has the value", file)
			}
		}
		if harness.Metrics(t, leader.Server).Sum("deucalion_ship_pending_changes") > 0 {
			return errors.New("changes are pending")
		}
		return err
	})
	// The dates and the restart take the place of the waits for the undo window and the caches.
	buckettest.DateMarks(t, s.bucket, time.Now().Add(-4*day))
	s.restartAll(nodes)

	p = section(t, erasePage, "erase-it-from-the-backups")
	s.run(p.command("backup", n.url(), "--to="+newBackups)...)
	name := regexp.MustCompile(`\d{8}T\d{6}Z-\w+`).FindString(s.run(p.command("backup list", "--from="+oldBackups)...))
	s.run(p.command("backup delete", "--from="+oldBackups, "--backup="+name)...)

	s.await("the value to disappear", func(context.Context) error {
		for _, dir := range []string{s.dir, oldBackups, newBackups} { // The first has the bucket and the server logs.
			if files := residue.Files(t, dir, leaked); len(files) > 0 {
				return fmt.Errorf("the value is in %v", files)
			}
		}
		return nil
	})
	s.requireSamples(nodes...)
}

// TestEraseSelector deletes by the value itself, on nodes that keep their logs in BoltDB. A node that
// is down keeps the cluster from forgetting the selector.
func TestEraseSelector(t *testing.T) {
	s := newSite(t)
	s.settings = append(s.settings, "--raft.log-store=boltdb")
	nodes := s.newCluster(3)
	n := s.awaitVoters(nodes...)
	down := nodes[0]
	if down == n {
		down = nodes[1]
	}
	s.write(n)
	s.leakNow(n)
	s.stop(down)
	s.deleteLeak(n, fmt.Sprintf("{user=%q}", leaked))
	require.Contains(t, s.post(n, "clean_tombstones", nil).Get(warningHeader), "node "+down.Name+" is down or catching up")
	s.requireLeakIn(n.Dir, "raft")

	s.start(down)
	s.await("a complete cleanup", func(context.Context) error {
		if warning := s.post(n, "clean_tombstones", nil).Get(warningHeader); warning != "" {
			return fmt.Errorf("warning: %s", warning)
		}
		return nil
	})
	for _, n := range nodes {
		require.Empty(t, residue.Files(t, n.Dir, leaked), n.Name)
	}
	log, err := os.ReadFile(n.Log)
	require.NoError(t, err)
	for line := range strings.Lines(string(log)) {
		require.Equal(t, strings.Contains(line, "Deleted samples"), residue.Contains([]byte(line), leaked), line)
	}
	s.kill(nodes...)
	s.start(nodes...)
	s.awaitSamples(s.want, nodes...)
}

func leakedLabels() labels.Labels { return labels.FromStrings("__name__", "logins", "user", leaked) }

// leak imports an old sample with the leaked value, and sends a current one.
func (s *site) leak(n *node) {
	s.Helper()
	dir := s.TempDir()
	w, err := tsdb.NewBlockWriter(slog.New(slog.DiscardHandler), dir, tsdb.DefaultBlockDuration)
	require.NoError(s, err)
	for _, age := range []time.Duration{12 * day, 20 * time.Minute} {
		app := w.Appender(s.Context())
		x := prompb.Sample{Timestamp: s.began.Add(-age).UnixMilli(), Value: 1}
		_, err = app.Append(0, leakedLabels(), x.Timestamp, x.Value)
		require.NoError(s, err)
		buckettest.Add(s.want, s.external, prompb.TimeSeries{Labels: prompb.FromLabels(leakedLabels(), nil), Samples: []prompb.Sample{x}})
		require.NoError(s, app.Commit())
		s.appendBatch(w, s.began.Add(-age+time.Second))
	}
	_, err = w.Flush(s.Context())
	require.NoError(s, err)
	require.NoError(s, w.Close())
	s.run("import", n.url(), dir)
	s.leakNow(n)
}

// leakNow sends a sample with an exemplar, and then ends its series.
func (s *site) leakNow(n *node) {
	s.Helper()
	now, cl := time.Now().UnixMilli(), n.Client()
	defer cl.Close()
	series := prompb.TimeSeries{
		Labels:    prompb.FromLabels(leakedLabels(), nil),
		Samples:   []prompb.Sample{{Timestamp: now - 2000, Value: 1}, {Timestamp: now - 1000, Value: math.Float64frombits(value.StaleNaN)}},
		Exemplars: []prompb.Exemplar{{Labels: client.Labels("trace_id", "abc"), Timestamp: now - 2000, Value: 1}},
	}
	require.NoError(s, cl.Write(s.Context(), []prompb.TimeSeries{series}))
	buckettest.Add(s.want, s.external, series)
}

// deleteLeak deletes the leaked series with a selector, and no longer expects it.
func (s *site) deleteLeak(n *node, selector string) {
	s.Helper()
	s.post(n, "delete_series", url.Values{"match[]": {selector}})
	s.want = filter(s.want, func(series string, _ time.Time) bool { return !strings.Contains(series, leaked) })
}

// readLeak fills the bucket caches of the nodes.
func (s *site) readLeak(nodes ...*node) {
	for _, n := range nodes {
		cl := n.Client()
		require.NoError(s, cl.Expect(s.Context(), "count_over_time(logins[30d])", 3))
		cl.Close()
	}
}

// post makes an admin call, and returns the headers of the response.
func (s *site) post(n *node, call string, params url.Values) http.Header {
	s.Helper()
	cl := n.Client()
	defer cl.Close()
	resp, err := cl.Post(s.Context(), "/api/v1/admin/tsdb/"+call, params)
	require.NoError(s, err)
	return resp.Header
}

// restartAll restarts one node at a time, so that each has a quorum for its last snapshot.
func (s *site) restartAll(nodes []*node) {
	s.Helper()
	for _, n := range nodes {
		s.stop(n)
		s.start(n)
	}
}

func (s *site) requireLeakIn(dir string, places ...string) {
	s.Helper()
	for _, place := range places {
		require.NotEmpty(s, residue.Files(s, filepath.Join(dir, place), leaked), "the search must find the value in %s of %s", place, dir)
	}
}
