// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package disks_test

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// layout is the size of a cluster, and the number of its disks that fill up.
type layout struct {
	name       string
	nodes, low int
}

var layouts = []layout{{"one", 3, 1}, {"two", 3, 2}, {"all", 3, 3}, {"single", 1, 1}}

// shortCases covers each layout once.
var shortCases = []string{
	"TestWaysOut/shorter_retention/one",
	"TestWaysOut/deleted_series/two",
	"TestWaysOut/returning_bucket/all",
	"TestNoFreeByte/single",
}

// inEachLayout runs test in parallel on a new site for each layout.
func inEachLayout(t *testing.T, test func(s *site, low int)) {
	t.Parallel()
	for _, l := range layouts {
		if testing.Short() && !slices.Contains(shortCases, t.Name()+"/"+l.name) {
			continue
		}
		t.Run(l.name, func(t *testing.T) { test(newSite(t, l.nodes), l.low) })
	}
}

// TestWaysOut fills the disks by ingestion, and follows each mitigation of DeucalionDiskLow.
func TestWaysOut(t *testing.T) {
	t.Parallel()
	for _, way := range []struct {
		name     string
		before   func(*site) // Runs before the nodes start, unless it is nil.
		headroom int64       // The space above minFree that ingestion must fill.
		mitigate func(*site)
		// The bounds for the samples of the history that remain.
		least, most int
	}{
		{name: "more space", mitigate: (*site).enlargeDisks, least: historySamples, most: historySamples},
		{name: "shorter retention", mitigate: (*site).shortenRetention, least: samplesPerDay, most: samplesPerDay},
		// The Raft log takes 64 MiB at once for its second segment.
		{name: "shorter retention after a log segment", headroom: 64 * mib, mitigate: (*site).shortenRetention, least: samplesPerDay, most: samplesPerDay},
		{name: "size limit", mitigate: (*site).limitSize, least: samplesPerDay, most: 3 * samplesPerDay},
		{name: "deleted series", mitigate: (*site).deleteSeries, least: historySamples / 10, most: historySamples / 10},
		{name: "new bucket", mitigate: (*site).addBucket, least: historySamples, most: historySamples},
		{name: "returning bucket", before: (*site).breakBucket, mitigate: (*site).repairBucket, least: historySamples, most: historySamples},
	} {
		t.Run(way.name, func(t *testing.T) {
			inEachLayout(t, func(s *site, low int) {
				if way.before != nil {
					way.before(s)
				}
				s.operate(low)
				s.fillByIngestion(way.headroom)
				s.requireService("low")
				s.requireReadiness()
				s.delete("unwanted")
				require.Zero(s.t, s.count(s.balancer.At(client.Linearizable), "unwanted", s.began))
				require.NoError(s.t, s.checkDiskLow(s.t.Context(), true), "the shortage ended without the mitigation")
				mitigated := time.Now()
				way.mitigate(s)
				s.requireRecovery(way.least, way.most)
				if s.restarts == 0 { // A restart loses the scrapes that were only in memory.
					s.requireIslandMerge("low", mitigated)
				}
			})
		})
	}
}

func TestNoFreeByte(t *testing.T) {
	inEachLayout(t, func(s *site, low int) {
		s.operate(low)
		for _, n := range s.low {
			used, _ := volume(n.Dir).space(s.t)
			volume(n.Dir).resize(s.t, used+minFree+32*mib)
		}
		s.surviveOtherProgram(volume.exhaust)
	})
}

func TestFewFreeInodes(t *testing.T) {
	inEachLayout(t, func(s *site, low int) {
		s.operate(low)
		for _, n := range s.low {
			volume(n.Dir).limitInodes(s.t, 2000)
		}
		s.surviveOtherProgram(volume.takeInodes)
	})
}

// surviveOtherProgram lets another program take the rest of the low disks, and kills their nodes.
func (s *site) surviveOtherProgram(take func(volume, *testing.T)) {
	s.otherProgram = func() {
		for _, n := range s.low {
			take(volume(n.Dir), s.t)
		}
	}
	s.await("full disks", func(ctx context.Context) error { return s.checkDiskLow(ctx, true) })
	s.requireService("full")

	for _, n := range s.low {
		require.NoError(s.t, n.Kill())
	}
	s.otherProgram()
	for _, n := range s.low {
		s.start(n)
	}
	s.requireService("restarted")

	freed := time.Now()
	s.otherProgram = nil
	for _, n := range s.low {
		require.NoError(s.t, os.RemoveAll(volume(n.Dir).filler()))
	}
	s.requireRecovery(historySamples, historySamples)
	s.requireIslandMerge("restarted", freed)
}

func (s *site) enlargeDisks() {
	for _, n := range s.low {
		volume(n.Dir).resize(s.t, largeVolume)
	}
}

func (s *site) shortenRetention() {
	s.retention = shortRetention
	s.reload()
}

// limitSize leaves space for the recent samples (2 MiB) and the newest block of the history. That
// block can hold two days (5 MiB), and is dropped as a whole.
func (s *site) limitSize() {
	s.retention = "size: 8MB"
	s.reload()
}

func (s *site) delete(selector string) {
	s.await("the delete of "+selector, func(ctx context.Context) error {
		return s.balancer.Delete(ctx, url.Values{"match[]": {selector}})
	})
}

func (s *site) deleteSeries() {
	s.delete(`history{tier!="0"}`)
	s.await("the tombstone cleanup", s.balancer.Clean)
}

// addBucket does a rolling restart. A lone low node goes last, because it is not ready before a
// majority has the bucket.
func (s *site) addBucket() {
	s.configureBucket()
	order := s.cluster.Nodes
	if s.quorumHasSpace() {
		order = append(s.cluster.Followers(s.low[0]), s.low[0])
	}
	for _, n := range order {
		require.NoError(s.t, n.Stop())
		s.start(n)
		s.awaitStatus(n, "/-/ready", http.StatusOK)
	}
}

// breakBucket starts the cluster with a bucket, which then refuses all uploads.
func (s *site) breakBucket() {
	s.configureBucket()
	harness.Start(s.t, s.cluster)
	s.await("the bucket outage", func(context.Context) error {
		records, err := filepath.Glob(filepath.Join(string(s.bucket), "deucalion", "*.json"))
		require.NoError(s.t, err)
		if len(records) == 0 {
			return errors.New("the bucket has no owner record")
		}
		return s.bucket.setReadOnly(true)
	})
}

func (s *site) repairBucket() { require.NoError(s.t, s.bucket.setReadOnly(false)) }
