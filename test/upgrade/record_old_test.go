// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && record

package upgrade_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/upgrade"
)

// The tests in this file need the binary of the release that they name in DEUCALION_BIN.

// level02 is the log format level of 0.2.0.
const level02 = 8

// TestMakeHistory records historyRelease with 0.2.0.
func TestMakeHistory(t *testing.T) {
	s := newSite(t)
	s.retention = "1d"
	s.restart("", s.bucketFlag())
	s.write(0, 5*day+1, "orders", "secret")
	s.awaitCompacted(4*day + 14*hour)
	harness.Await(t, 2*deadline, "retention to drop the old samples", func(context.Context) error {
		if harness.Metrics(t, s.node).Sum("deucalion_ship_local_timestamp_seconds") < float64((base+4*day-2*hour)/1000) {
			time.Sleep(time.Second) // Retention may not run for a minute.
			return errNotYet
		}
		return nil
	})
	s.delete("secret")
	s.stop()
	s.save(historyRelease)
}

// TestMakeExpiredMigration records expiredMigrationRelease with 0.2.0.
func TestMakeExpiredMigration(t *testing.T) {
	n := harness.Prepare(t, local.ClusterOptions{Nodes: 1, Flags: []string{"--storage.tsdb.retention.time=3h"}}).Nodes[0]
	all := client.Data{}
	buckettest.WritePrometheusDirUntil(t, n.Dir, time.UnixMilli(base+6*hour), 0, "own", all)
	start(t, n)
	harness.Await(t, deadline, "the migration to finish", func(context.Context) error {
		log := readFile(t, n.Log)
		if !strings.Contains(log, "delete them") && !strings.Contains(log, "left out") {
			return errNotYet
		}
		return nil
	})
	require.NoError(t, n.Reload()) // A reload applies the retention immediately.
	harness.Await(t, deadline, "retention to drop the old samples", func(context.Context) error {
		if len(readAll(t, n)[`{__name__="own"}`]) > 190 {
			return errNotYet
		}
		return nil
	})
	require.NotEmpty(t, readAll(t, n))
	require.NoError(t, n.Kill())
	packNode(t, expiredMigrationRelease, n, upgrade.Results{Data: all})
}

func packNode(t *testing.T, release string, n *local.Server, results any) {
	require.NoError(t, os.RemoveAll(filepath.Join(n.Dir, "live")))
	pack(t, release, n.Dir, results)
}

// TestMakeHistograms records histogramsRelease with 0.2.0. Each node takes its snapshot at another
// point, or has none.
func TestMakeHistograms(t *testing.T) {
	c := startRelease(t, "", replicaLabelFlag)
	harness.AwaitLevel(t, level02, c.Nodes...)
	nodes := harness.Clients(t, c.Nodes)
	restarts := map[int64]*local.Server{-8: c.Nodes[0], -1: c.Nodes[1]}
	for round := int64(firstRound); round < 0; round++ {
		writeShard(t, nodes, 0, round, histogramsOrigin)
		if restarts[round] != nil {
			takeSnapshot(t, restarts[round])
		}
		writeShard(t, nodes, 1, round, histogramsOrigin)
		checkUpgradeQuantiles(t, nodes[2], round, histogramsOrigin)
	}
	writeShard(t, nodes, 0, 0, histogramsOrigin)
	harness.Same(t, c)
	data := harness.ReadAll(t, c.Nodes[0])
	kill(t, c.Nodes...)
	packCluster(t, histogramsRelease, c, upgrade.Results{Data: data})
}

// takeSnapshot restarts n, because a clean shutdown takes a snapshot.
func takeSnapshot(t *testing.T, n *local.Server) {
	require.NoError(t, n.Stop())
	start(t, n)
}

func kill(t *testing.T, nodes ...*local.Server) {
	for _, n := range nodes {
		require.NoError(t, n.Kill())
	}
}

// TestMakeLagging records laggingRelease with 0.2.0.
func TestMakeLagging(t *testing.T) {
	var part atomic.Int64 // Each part of the recording has its own series, so the previous one goes stale.
	targets := fake.ServeTargets(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, "scraped{part=\"%d\"} %d\n", part.Load(), time.Now().UnixMilli())
	})
	t.Cleanup(targets.Close)
	c := prepareLagging(t, "global: {scrape_interval: 1s}\nscrape_configs: ["+targets.ScrapeConfig("j", 6)+"]\n")
	harness.Start(t, c)
	awaitMembers(t, c)
	harness.AwaitLevel(t, level02, c.Nodes...)
	n1, n2, n3 := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	nodes, origin := harness.Clients(t, c.Nodes), time.Now().Add(-10*time.Minute).Truncate(time.Second).UnixMilli()
	writePart := func(from, to int64) {
		for round := from; round < to; round++ {
			writeShard(t, nodes, 0, round, origin)
			writeShard(t, nodes, 1, round, origin)
		}
		minutes := shift(testSeries(3*(from-firstRound), 3*(to-firstRound)), origin-90*60_000-base)
		metadata := []prompb.MetricMetadata{{MetricFamilyName: "counter", Type: prompb.MetricMetadata_COUNTER, Help: "Counts."}}
		send(t, n1, &prompb.WriteRequest{Timeseries: minutes, Metadata: metadata})
		time.Sleep(4 * time.Second)
		part.Add(1)
	}
	writePart(firstRound, -7)
	takeSnapshot(t, n3)
	takeSnapshot(t, n1)
	makeLeader(t, c, n1)
	writePart(-7, -2)
	takeSnapshot(t, n2)
	makeLeader(t, c, n1)
	harness.ReadAll(t, n3)
	kill(t, n3)
	writePart(-2, 3)
	require.NoError(t, nodes[0].Delete(t.Context(), url.Values{"match[]": {"gone", `scraped{part="0"}`, `{job="only_b"}`}}))
	writePart(3, 8)
	endScrapes(t, n1, n2)

	record := laggingRecord{Committed: queryResults(t, n1)}
	requireSameResults(t, record.Committed, queryResults(t, n2))
	require.Equal(t, n1, harness.Leader(t, c))
	require.NoError(t, n2.Pause())
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	require.Error(t, nodes[0].Write(ctx, upgradeRequest("b", 0, lastRound, origin)))
	kill(t, n1, n2)
	dir := copyCluster(t, c)

	start(t, n1, n2)
	record.WithTail = queryResults(t, n2)
	require.Greater(t, record.WithTail.Data.Len(), record.Committed.Data.Len())
	pack(t, laggingRelease, dir, record)
}

// shift moves all timestamps by the given milliseconds.
func shift(all []prompb.TimeSeries, by int64) []prompb.TimeSeries {
	for _, s := range all {
		for i := range s.Samples {
			s.Samples[i].Timestamp += by
		}
		for i := range s.Histograms {
			s.Histograms[i].Timestamp += by
		}
		for i := range s.Exemplars {
			s.Exemplars[i].Timestamp += by
		}
	}
	return all
}

// configFile returns the path of the file that prepareCluster has written.
func configFile(n *local.Server) string {
	flags := n.Flags()
	return strings.TrimPrefix(flags[len(flags)-1], "--config.file=")
}

// endScrapes removes the jobs from the configuration, and waits until the data is final.
func endScrapes(t *testing.T, nodes ...*local.Server) {
	file := configFile(nodes[0])
	storage, _, _ := strings.Cut(readFile(t, file), "\n")
	require.NoError(t, os.WriteFile(file, []byte(storage), 0o600))
	for _, n := range nodes {
		require.NoError(t, n.Reload())
	}
	harness.Await(t, deadline, "the last stale markers", func(context.Context) error {
		before := readAll(t, nodes[0])
		time.Sleep(10 * time.Second)
		if before.Len() != readAll(t, nodes[0]).Len() {
			return errNotYet
		}
		for key, samples := range before {
			stale := slices.ContainsFunc(samples, func(x client.Sample) bool { return x.Bits == value.StaleNaN })
			if stale && strings.Contains(key, `"scraped"`) {
				return nil
			}
		}
		return errors.New("no scraped series has a stale marker")
	})
}

// settled returns the samples that n has up to now, once no scrape or rule can add to them.
func settled(t *testing.T, n *local.Server) client.Data {
	now := time.Now().UnixMilli()
	time.Sleep(5 * time.Second)
	return between(harness.ReadAll(t, n), 0, now-base+1)
}

// TestMakeJobs records jobsRelease with 0.7.0.
func TestMakeJobs(t *testing.T) {
	const level07 = 19
	c := prepareTwoJobs(t)
	harness.Start(t, c.Cluster)
	awaitMembers(t, c.Cluster)
	harness.AwaitLevel(t, level07, c.Nodes...)
	time.Sleep(10 * time.Second)
	takeSnapshot(t, c.Nodes[0])
	time.Sleep(10 * time.Second)
	data := settled(t, c.Nodes[0])
	kill(t, c.Nodes...)
	packCluster(t, jobsRelease, c.Cluster, upgrade.Results{Data: data})
}
