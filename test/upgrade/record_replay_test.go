// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && record

package upgrade_test

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/upgrade"
)

// TestMakeReplay records a node without a snapshot, with the binary of any release. Add requests
// for each rule that a new log format level changes, and run it with the release before that level
// too.
func TestMakeReplay(t *testing.T) {
	c := prepareCluster(t, 1, nil)
	n := c.Nodes[0]
	start(t, n)
	releaseLevel(t, c)
	r := replayScript{t, n, time.Now().Add(-5 * time.Hour).Truncate(time.Minute).UnixMilli()}
	r.markersAndDeletes()
	r.exemplars()
	// The first sample puts the second one out of the window, unless a request is admitted as a whole.
	r.write(r.row("wide_new", 240, 1), r.row("wide_old", 30, 1))
	r.idleSeries()
	r.rejectedScrapes()

	results := upgrade.Results{Data: settled(t, n), Exemplars: queryResults(t, n).Exemplars}
	require.NoError(t, n.Kill())
	require.Empty(t, snapshotDirs(t, n.Dir), "all entries must be in the log")
	packNode(t, filepath.Join(outputDir(t), "replay"), n, results)
}

// replayScript sends the requests of TestMakeReplay. Its times are minutes after origin.
type replayScript struct {
	t      *testing.T
	node   *local.Server
	origin int64
}

var staleMarker = math.Float64frombits(value.StaleNaN)

func (r replayScript) row(name string, minute int64, v float64) prompb.TimeSeries {
	return prompb.TimeSeries{Labels: client.Labels("__name__", name), Samples: []prompb.Sample{{Timestamp: r.origin + minute*60_000, Value: v}}}
}

// write sends one request, of which a release may reject a part.
func (r replayScript) write(rows ...prompb.TimeSeries) {
	body, err := client.Encode(rows)
	require.NoError(r.t, err)
	resp, err := r.node.Client().Do(r.t.Context(), http.MethodPost, "/api/v1/write", http.Header{
		"Content-Type": {"application/x-protobuf"}, "Content-Encoding": {"snappy"},
	}, body)
	require.NoError(r.t, err)
	require.Contains(r.t, []int{http.StatusNoContent, http.StatusBadRequest}, resp.Status, "%s", resp.Body)
}

func (r replayScript) delete(names ...string) {
	require.NoError(r.t, r.node.Client().Delete(r.t.Context(), url.Values{"match[]": names}))
}

// markersAndDeletes depends on whether a stale marker creates its series, and a delete drops one.
func (r replayScript) markersAndDeletes() {
	r.write(r.row("lone_marker", 1, staleMarker))
	r.write(r.row("emptied_then_stale", 1, 1), r.row("emptied_then_written", 1, 1))
	r.delete("emptied_then_stale", "emptied_then_written")
	r.write(r.row("emptied_then_stale", 2, staleMarker))
	r.write(r.row("emptied_then_written", 2, 2))
}

// exemplars depends on whether an exemplar may be out of order, and a delete drops it.
func (r replayScript) exemplars() {
	for _, name := range []string{"traced", "traced_and_deleted"} {
		for _, minute := range []int64{20, 10} {
			row := r.row(name, minute, 1)
			row.Exemplars = []prompb.Exemplar{{Labels: client.Labels("trace_id", fmt.Sprint(minute)), Timestamp: row.Samples[0].Timestamp}}
			r.write(row)
		}
	}
	r.delete("traced_and_deleted")
}

// idleSeries depends on whether the retention cutoff drops the series that are out of the window.
func (r replayScript) idleSeries() {
	r.write(r.row("idle_then_stale", 130, 1), r.row("idle_then_written", 130, 1))
	r.write(r.row("wide_new", 280, 2))
	require.NoError(r.t, r.node.Reload()) // A reload applies the retention immediately.
	time.Sleep(3 * time.Second)
	r.write(r.row("idle_then_stale", 281, staleMarker))
	r.write(r.row("idle_then_written", 281, 2))
}

// rejectedScrapes depends on whether a rejected sample with its own timestamp earns a stale marker.
func (r replayScript) rejectedScrapes() {
	var requests atomic.Int64
	targets := fake.ServeTargets(func(w http.ResponseWriter, _ *http.Request) {
		switch requests.Add(1) {
		case 1:
			fmt.Fprintf(w, "ordinary 1\nlater_rejected 1 %d\nrejected 1 %d\n", time.Now().UnixMilli(), r.origin)
		case 2:
			fmt.Fprintf(w, "later_rejected 2 %d\n", r.origin)
		}
	})
	r.t.Cleanup(targets.Close)
	job := "{scrape_interval: 1s, track_timestamps_staleness: true, " + strings.TrimPrefix(targets.ScrapeConfig("j", 1), "{")
	file := configFile(r.node)
	require.NoError(r.t, os.WriteFile(file, []byte(readFile(r.t, file)+"scrape_configs: ["+job+"]\n"), 0o600))
	require.NoError(r.t, r.node.Reload())
	harness.Await(r.t, deadline, "five scrapes", func(context.Context) error {
		if requests.Load() < 5 {
			return errNotYet
		}
		return nil
	})
}
