// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"math"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// The replicas scrape in rounds. The log format level changes in the middle of round 0.
const (
	firstRound, lastRound = -12, 12
	roundLength, offsetB  = 15_000, 6_000 // in milliseconds
)

// span is a closed range of rounds.
type span struct{ from, to int64 }

// upgradeJob is a target with a counter and a classic histogram.
type upgradeJob struct {
	name string
	a, b span // the rounds in which each replica sends
	ends bool // the last round of each replica consists of stale markers
}

var (
	allRounds, noRounds = span{firstRound, lastRound}, span{1, 0}

	upgradeJobs = []upgradeJob{
		{name: "both", a: allRounds, b: allRounds},
		{name: "only_b", a: noRounds, b: allRounds},
		{name: "a_died_long_before", a: span{firstRound, -6}, b: allRounds},
		{name: "a_died_two_rounds_before", a: span{firstRound, -2}, b: allRounds},
		{name: "a_died_just_before", a: span{firstRound, -1}, b: allRounds},
		{name: "a_dies_just_after", a: span{firstRound, 0}, b: allRounds},
		{name: "b_died_just_before", a: allRounds, b: span{firstRound, -1}},
		{name: "a_joined_just_before", a: span{-1, lastRound}, b: allRounds},
		{name: "a_replaces_b", a: span{0, lastRound}, b: span{firstRound, 0}},
		{name: "begins", a: span{0, lastRound}, b: span{0, lastRound}},
		{name: "ends", a: span{firstRound, 0}, b: span{firstRound, 0}, ends: true},
	}

	// upgradeSeries lists the series of a job. Each has the value factor times its age.
	// Consecutive series belong to different shards.
	upgradeSeries = []struct {
		name, le string
		factor   float64
	}{
		{"d_bucket", "0.1", 1}, {"d_bucket", "1.0", 2}, {"d_bucket", "+Inf", 2}, {"d_sum", "", 3}, {"d_count", "", 2}, {"requests_total", "", 1},
	}
)

// upgradeAge returns the milliseconds from shortly before the first round until at.
func upgradeAge(at, origin int64) float64 { return float64(at - origin - (firstRound-1)*roundLength) }

// upgradeLabels returns the labels of series i of a job, followed by more.
func upgradeLabels(job string, i int, more ...string) []prompb.Label {
	ls := []string{"__name__", upgradeSeries[i].name, "job", job}
	if le := upgradeSeries[i].le; le != "" {
		ls = append(ls, "le", le)
	}
	return client.Labels(append(ls, more...)...)
}

// upgradeRequest returns the samples that one of the two shards of a replica sends in a round.
func upgradeRequest(by string, shard int, round, origin int64) (request []prompb.TimeSeries) {
	for _, job := range upgradeJobs {
		rounds, at := job.a, origin+round*roundLength
		if by == "b" {
			rounds, at = job.b, at+offsetB
		}
		for i := shard; i < len(upgradeSeries) && rounds.from <= round && round <= rounds.to; i += 2 {
			s := prompb.Sample{Timestamp: at, Value: upgradeSeries[i].factor * upgradeAge(at, origin)}
			if job.ends && round == rounds.to {
				s.Value = math.Float64frombits(value.StaleNaN)
			}
			request = append(request, prompb.TimeSeries{Labels: upgradeLabels(job.name, i, "prometheus_replica", by), Samples: []prompb.Sample{s}})
		}
	}
	return request
}

// histogramsRelease holds three nodes of 0.2.0, which were killed in round 0. Both replicas had
// sent half of their scrape, and some failovers were in progress.
const histogramsRelease = "testdata/4d36677/histograms"

// histogramsOrigin is the time of round 0 in histogramsRelease.
const histogramsOrigin = base + hour

// TestRecordedHistograms lets the HA pair continue. The upgrade has meanwhile replaced the election
// per series with one per metric family, which must neither split a histogram nor leave a gap.
func TestRecordedHistograms(t *testing.T) {
	t.Parallel()
	c := harness.Prepare(t, local.ClusterOptions{Flags: []string{replicaLabelFlag}})
	unpackCluster(t, histogramsRelease, c)
	harness.Start(t, c)
	requireHeldLevel(t, c.Nodes...)
	for _, n := range c.Nodes {
		require.Empty(t, client.Diff(recorded(t, histogramsRelease).Data, harness.ReadAll(t, n), 10), n.Name)
	}

	nodes := harness.Clients(t, c.Nodes)
	for round := int64(0); round <= lastRound; round++ {
		if round > 0 {
			writeShard(t, nodes, 0, round, histogramsOrigin)
		}
		writeShard(t, nodes, 1, round, histogramsOrigin)
		checkUpgradeQuantiles(t, nodes[2], round, histogramsOrigin)
	}
	harness.Same(t, c)
	checkUpgradeSamples(t, harness.ReadAll(t, c.Nodes[0]), histogramsOrigin)
}

// writeShard sends one shard of a round from replica a to the first node, and from b to the second.
func writeShard(t *testing.T, nodes []*client.Client, shard int, round, origin int64) {
	t.Helper()
	for i, by := range []string{"a", "b"} {
		// Like a sender, retry while there is no leader.
		harness.Await(t, time.Minute, "a write", func(ctx context.Context) error {
			return nodes[i].Write(ctx, upgradeRequest(by, shard, round, origin))
		})
	}
}

// checkUpgradeQuantiles checks that every live job has the right quantile at the end of a round.
func checkUpgradeQuantiles(t *testing.T, node *client.Client, round, origin int64) {
	t.Helper()
	want, got := map[string]float64{}, map[string]float64{}
	for _, job := range upgradeJobs {
		if begun := min(job.a.from, job.b.from) <= round; begun && (!job.ends || round < job.a.to) {
			want[job.name] = 0.982
		}
	}
	at := origin + (round+1)*roundLength - 1000
	query := url.Values{"query": {"histogram_quantile(0.99, d_bucket)"}, "time": {client.Seconds(at)}}
	var data struct{ Result model.Vector }
	require.NoError(t, node.At(client.Linearizable).Data(t.Context(), "/api/v1/query", query, &data))
	for _, s := range data.Result {
		require.Len(t, s.Metric, 1)
		got[string(s.Metric["job"])] = float64(s.Value)
	}
	assert.InDeltaMapValues(t, want, got, 1e-9, "round %d: %v", round, got)
}

// checkUpgradeSamples checks that each series is complete from its first round to its last.
func checkUpgradeSamples(t *testing.T, stored client.Data, origin int64) {
	t.Helper()
	require.Len(t, stored, len(upgradeJobs)*len(upgradeSeries))
	for _, job := range upgradeJobs {
		var firstBucket []int64
		for i, series := range upgradeSeries {
			key := client.Key(upgradeLabels(job.name, i))
			all := stored[key]
			require.NotEmpty(t, all, key)
			var times, live []int64
			for _, s := range all {
				times = append(times, s.T-origin)
				if s.Bits != value.StaleNaN {
					live = append(live, s.T-origin)
					assert.Equal(t, series.factor*upgradeAge(s.T, origin), math.Float64frombits(s.Bits), "%s at %d", key, s.T)
				}
			}
			if i == 0 {
				firstBucket = live
			} else if strings.HasPrefix(series.name, "d_") {
				assert.Equal(t, firstBucket, live, "partial scrape of the histogram in %s", key)
			}
			assert.LessOrEqual(t, times[0], min(job.a.from, job.b.from)*roundLength+offsetB, "start of %s", key)
			assert.GreaterOrEqual(t, slices.Max(times), max(job.a.to, job.b.to)*roundLength, "end of %s", key)
			assert.Equal(t, job.ends, all[len(all)-1].Bits == value.StaleNaN, "stale marker of %s", key)
			for k := 1; k < len(times); k++ {
				assert.InDelta(t, roundLength, times[k]-times[k-1], roundLength/2, "gap or duplicate in %s: %v", key, times)
			}
		}
	}
}
