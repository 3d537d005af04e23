// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/backup"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	tinyServerAge = 3 * 365 * oneDay
	// tinyInterval is the time between two samples. It is long because each costs a block in the
	// backup, and is no multiple of a partition so that samples fall on and between the boundaries.
	tinyInterval = 23 * time.Hour
	// tinyStep is how often the server runs. It then receives the samples since its last run.
	tinyStep = 15 * tinyInterval
	// blocksPerRequest is the most that a node accepts in one import. A restore must exceed it.
	blocksPerRequest = 1024

	tinyLongRetention  = 4 * 365 * oneDay
	tinyShortRetention = 15 * oneDay
)

// TestAgeingTinyServer runs a single node with three series for three years, and then restores its
// backup into an empty cluster. Such a backup has few bytes, but a great number of blocks.
func TestAgeingTinyServer(t *testing.T) {
	for _, tc := range []struct {
		name     string
		settings retentionSettings
		policy   string
	}{
		{name: "plain", settings: retentionSettings{local: tinyLongRetention}},
		{
			name: "policy", settings: retentionSettings{local: tinyShortRetention},
			policy: `rules: [{match: '{i="0"}', retention: 4y}, {match: '{i="1"}', retention: 1y}]`,
		},
		{name: "bucket", settings: retentionSettings{local: tinyShortRetention, bucket: tinyLongRetention}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			inWorld(t, 1, 0, func(w *world) {
				if tc.policy != "" {
					tc.settings.policy = parsePolicy(w, tc.policy)
				}
				s := &tinyServer{world: w, settings: tc.settings, written: make([][]sample, 3)}
				s.run()
			})
		})
	}
}

// tinyServer is one case of TestAgeingTinyServer.
type tinyServer struct {
	*world
	settings retentionSettings
	written  [][]sample // by series, without the deleted samples
	newest   int64
}

func tinyLabels(series int) labels.Labels {
	return labels.FromStrings("__name__", "m", "i", strconv.Itoa(series))
}

func (s *tinyServer) node() *process { return s.machines[0].running.Load() }

// startEmpty replaces the cluster, and its bucket if it has one.
func (s *tinyServer) startEmpty(nodes int) {
	flags := storageFlags{retention: s.settings.local, bucketRetention: s.settings.bucket}
	if s.settings.bucket > 0 {
		flags.bucket = newFlakyBucket(s.rng(5, s.nodeCount))
	}
	s.replaceCluster(nodes, flags, s.settings.policy)
}

func (s *tinyServer) run() {
	s.config = "global: {external_labels: {cluster: sim}}"
	s.startEmpty(1)
	defer s.stopAll()
	for step := 1; time.Since(simulationStart) < tinyServerAge; step++ {
		end := simulationStart.Add(time.Duration(step) * tinyStep)
		s.idleUntil(end)
		s.write(end)
		if step%20 == 0 {
			s.deleteOneMonth(step / 20 % len(s.written))
		}
		time.Sleep(awakeTime)
	}
	time.Sleep(retentionInterval)
	s.compare("before the backup")

	x := backup.Restore{From: objstore.NewInMemBucket()}
	if s.bucket != nil {
		x.LongTerm = s.bucket.InMemBucket
	}
	x.Planned = func(p backup.Plan) {
		s.Logf("restoring %d blocks of the backup and %d of the bucket", p.BackupBlocks, p.BucketBlocks)
		if s.bucket == nil {
			require.Greater(s, p.BackupBlocks, blocksPerRequest)
		} else {
			require.Greater(s, p.BucketBlocks, int(tinyServerAge/blockSpan)*9/10)
		}
	}
	s.backUpTo(x.From, s.node(), false)
	s.startEmpty(1)
	s.restoreTo(s.node(), x)
	time.Sleep(retentionInterval)
	s.compare("after the restore")
	s.restartAfter(0)
	s.compare("after a restart")
}

// write appends the samples of the step that lasts until end.
func (s *tinyServer) write(end time.Time) {
	s.newest = end.UnixMilli()
	for t := end.Add(tinyInterval - tinyStep).UnixMilli(); t <= s.newest; t += tinyInterval.Milliseconds() {
		s.writeAt(t)
	}
}

func (s *tinyServer) writeAt(t int64) {
	b := s.node().fsm.NewBatch()
	defer b.Release()
	for i := range s.written {
		x := sample{t, float64(t + int64(i))}
		b.Series(tinyLabels(i))
		b.Add(storage.Sample{T: x.t, V: x.v})
		s.written[i] = append(s.written[i], x)
	}
	out, err := b.Commit(s.Context(), s.node().cluster.Requests)
	require.NoError(s, err)
	require.Empty(s, out.Refused)
}

// deleteOneMonth deletes samples of a series that are half a year old.
func (s *tinyServer) deleteOneMonth(series int) {
	x := entry.Delete{
		ID: fmt.Sprint("delete-", s.newest), Mint: daysAgo(200), Maxt: daysAgo(170),
		Selectors: [][]*labels.Matcher{{labels.MustNewMatcher(labels.MatchEqual, "i", strconv.Itoa(series))}},
	}
	s.written[series] = slices.DeleteFunc(s.written[series], func(y sample) bool { return x.Mint <= y.t && y.t <= x.Maxt })
	_, err := s.node().cluster.Requests.Propose(s.Context(), entry.EncodeDelete(x))
	require.NoError(s, err)
}

// compare requires that the node returns exactly the samples that have not expired.
func (s *tinyServer) compare(when string) {
	want := map[string][]sample{}
	for i, row := range s.written {
		kept, _ := s.settings.keeps(tinyLabels(i))
		want[tinyLabels(i).String()] = since(row, s.newest-kept.Milliseconds())
	}
	ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
	defer cancel()
	require.NoError(s, s.node().catchUp(ctx))
	got, err := samplesOf(ctx, s.node().longTerm.Queryable, 0, math.MaxInt64, everything)
	require.NoError(s, err, when)
	if !maps.EqualFunc(got, want, slices.Equal) {
		s.Fatalf("%s, the node and the model differ: %s", when, difference(formatSamples(got), formatSamples(want)))
	}
}
