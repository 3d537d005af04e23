// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/shipper"
	own "github.com/deucaliondb/deucalion/storage"
)

const ownershipRounds = 4

// TestOwnership checks one invariant: a sample that was ever acknowledged or present in the bucket
// stays queryable unless a delete covers it. Besides the faults of TestHistory, the cluster shares
// its bucket with sidecars, a trial cluster and clones of itself, and one node is misconfigured in
// each round. In the end a new cluster replaces it and restores old data.
func TestOwnership(t *testing.T) {
	for seed := range seedsForLongRuns(t, longRunCost) {
		inWorld(t, seed, ownershipRounds, (*world).runSharedBucket)
	}
}

// sharedBucketRun is the state of a run in which the cluster shares its bucket with other writers.
type sharedBucketRun struct {
	*historyLoad
	neighbors []*world
	foreign   map[ulid.ULID]map[string][]byte // the objects of the blocks that must not change
	ofReplica []ulid.ULID                     // the blocks of the HA replica, which the cluster adopts
}

func (w *world) runSharedBucket() {
	w.storageFlags = storageFlags{bucket: newFlakyBucket(w.rng(5, 0)), retention: localRetention, bucketRetention: 365 * 24 * time.Hour}
	w.config = "global: {external_labels: {cluster: sim}}"
	w.startCluster()
	defer w.stopAll()
	w.awaitHealthy()
	start := time.Now().Add(-12 * time.Hour).UnixMilli()
	s := &sharedBucketRun{
		historyLoad: &historyLoad{w: w, model: model{series: map[string]*seriesModel{}}, rng: w.rng(6, 0), from: start, to: start},
		foreign:     map[ulid.ULID]map[string][]byte{},
	}
	ctx, cancel := context.WithCancel(w.Context())
	var readers sync.WaitGroup
	defer readers.Wait()
	defer cancel()
	for i, m := range w.machines {
		readers.Go(func() { s.queryLoop(ctx, m, w.rng(7, i)) })
	}
	// Each run covers every kind of neighbor and misconfiguration, in random order.
	neighbors, mistakes := w.rng(10, 0).Perm(ownershipRounds), w.rng(11, 0).Perm(ownershipRounds)
	for round := range ownershipRounds {
		rng := w.rng(8, round)
		s.day(rng, round, mistakes[round])
		if w.Failed() {
			return
		}
		s.sharedNight(rng, neighbors[round])
	}
	s.outlastGracePeriod()
	cancel()
	readers.Wait()
	w.stopAll()
	s.replaceCluster()
	w.Logf("%d query results checked, %d query errors", s.results.Load(), s.errors.Load())
}

// day writes, deletes and imports under faults, while a misconfigured node leads for a while.
func (s *sharedBucketRun) day(rng *rand.Rand, round, mistake int) {
	w := s.w
	flags := w.storageFlags
	switch mistake {
	case 0:
		flags.retention = 12 * time.Minute
	case 1:
		flags.bucketRetention = 12 * time.Minute
	case 2:
		flags.bucket = nil
	case 3:
		flags.bucket = newFlakyBucket(w.rng(5, 1)) // an unmounted directory
	}
	odd := w.machines[rng.IntN(len(w.machines))]
	w.Logf("%s round %d: %s has misconfiguration %d", time.Now().Format(time.DateTime), round, odd.id, mistake)
	odd.stop()
	odd.flagOverride = &flags
	w.awaitHealthy()
	w.must(func(ctx context.Context, p *process) error { return p.cluster.Failover.TransferLeadership(ctx, odd.id) })
	var writer sync.WaitGroup
	writer.Go(func() { s.write(time.Now().Add(-time.Minute).UnixMilli()) })
	time.Sleep(70 * time.Second) // two runs of the retention task
	w.bucket.randomizeFaults(rng)
	for i := range 2 {
		w.injectFault(10*round + i)
	}
	w.bucket.rates.Store(&faultRates{})
	w.awaitHealthy()
	odd.stop()
	odd.flagOverride = nil
	w.awaitHealthy()
	writer.Wait()
	s.checkConverged()
}

// sharedNight stops the cluster, lets the sidecars upload, and has one kind of neighbor use the
// bucket.
func (s *sharedBucketRun) sharedNight(rng *rand.Rand, kind int) {
	w := s.w
	for _, m := range w.machines {
		m.kill(false)
	}
	time.Sleep(2*time.Hour + upTo(rng, 8*time.Hour))
	byReplica, uploaded := s.sidecars(rng)
	ids := slices.Concat(byReplica["a"], byReplica[""])
	s.ofReplica = append(s.ofReplica, byReplica["a"]...)
	var other *world
	misuse := func() { other.wipe(queryMatchers[rng.IntN(3)]) }
	switch kind {
	case 0:
		other = w.neighbor("trial", storageFlags{bucketRetention: time.Hour})
		misuse = func() {
			other.wipe(everything)
			other.push(labels.FromStrings("__name__", "m", "pod", trialPod), scraped(time.Now().Add(-5*time.Hour).UnixMilli(), time.Now().UnixMilli()))
		}
	case 1:
		other = w.clone(storageFlags{name: "staging", retention: time.Hour, bucketRetention: time.Hour})
	case 2:
		other = w.clone(w.storageFlags)
	}
	if rng.IntN(2) == 0 { // Otherwise the neighbor has the bucket to itself.
		w.awaitHealthy()
	}
	w.Logf("%s neighbor of kind %d, cluster running: %t", time.Now().Format(time.DateTime), kind, w.machines[0].running.Load() != nil)
	if other != nil {
		if len(other.machines) == 0 {
			other.startNodes(1)
		}
		other.visit(misuse)
		s.neighbors = append(s.neighbors, other)
	}
	w.restartAfter(0) // A new leader lists the bucket at once.
	w.awaitCatalog("the sidecars' blocks", func(c bucket.Catalog) bool {
		return !slices.ContainsFunc(ids, func(id ulid.ULID) bool { _, listed := c.Find(id); return !listed })
	})
	s.commit(uploaded, func(ctx context.Context, p *process) (uint64, error) { return p.cluster.Requests.ReadIndex(ctx) })
	if kind == 3 {
		s.checkForeignUnchanged()
		w.must(func(ctx context.Context, p *process) error {
			_, err := p.longTerm.Admin.Adopt(ctx, shipper.AdoptRequest{Match: []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "replica", "a")}})
			return err
		})
		for _, id := range s.ofReplica {
			delete(s.foreign, id)
		}
	}
	s.checkConverged()
}

// sidecars uploads the blocks of an HA replica and of a single Prometheus. Both are needed because
// queries select the blocks of replicas on a path of their own, which deduplicates them. Each writer
// has one block for a time that the nodes still keep, and one for any time. The result has the
// blocks by replica name.
func (s *sharedBucketRun) sidecars(rng *rand.Rand) (ids map[string][]ulid.ULID, x *change) {
	ids, x = map[string][]ulid.ULID{}, &change{sentAt: time.Now()}
	const length = int64(2 * time.Hour / time.Millisecond)
	for _, replica := range []string{"a", ""} {
		for i, begin := range []int64{s.to - length, s.from + rng.Int64N(s.to-length-s.from)} {
			ls := labels.FromStrings("__name__", "m", "i", fmt.Sprint(1+rng.IntN(4)), "pod", fmt.Sprint(sidecarPod, replica, x.sentAt.Unix(), i))
			// An earlier delete also hides the samples of a block that arrives later.
			row := slices.DeleteFunc(scraped(begin, begin+length), func(x sample) bool { return len(own.DeletedIntervals(s.deletes, ls, x.t, x.t)) > 0 })
			if len(row) > 0 {
				s.model.write(x, ls, row)
				id := s.w.sidecarUpload(replica, ls, row)
				ids[replica], s.foreign[id] = append(ids[replica], id), s.w.bucket.objectsOf(id)
			}
		}
	}
	return ids, x
}

func (s *sharedBucketRun) checkForeignUnchanged() {
	for id, objects := range s.foreign {
		require.Equal(s.w, objects, s.w.bucket.objectsOf(id), "block %s was changed without adoption", id)
	}
}

// outlastGracePeriod gives every cluster the chance to delete the blocks that it has marked.
func (s *sharedBucketRun) outlastGracePeriod() {
	s.w.restartAfter(pastGracePeriod)
	s.checkConverged()
	for _, other := range s.neighbors {
		other.visit(func() {})
	}
	s.w.restartAfter(0)
	s.checkConverged()
	s.checkForeignUnchanged()
}

// replaceCluster starts a new cluster on the bucket. Its first data is a restore of the oldest
// hours.
func (s *sharedBucketRun) replaceCluster() {
	w := s.w.neighbor("replacement", s.w.storageFlags)
	w.startNodes(1)
	defer w.stopAll()
	w.awaitHealthy()
	for key, row := range s.expected(s.from, s.from+(4*time.Hour).Milliseconds()) {
		dir := w.blockOf(s.series[key].labels, row)
		w.must(func(ctx context.Context, p *process) error {
			_, err := p.imports.ImportBlocks(ctx, imports.Options{}, dir)
			return err
		})
	}
	w.push(labels.FromStrings("__name__", "m", "pod", trialPod), scraped(time.Now().Add(-time.Minute).UnixMilli(), time.Now().UnixMilli()))
	w.must(func(ctx context.Context, p *process) error {
		_, err := p.longTerm.Admin.Adopt(ctx, shipper.AdoptRequest{})
		return err
	})
	time.Sleep(time.Minute)
	w.must(func(ctx context.Context, p *process) error {
		got, err := samplesOf(ctx, p.longTerm.Queryable, s.from, s.uploadedUntil-1, labels.MustNewMatcher(labels.MatchNotEqual, "pod", trialPod))
		if err != nil {
			return err
		}
		for key, row := range got {
			if got[key] = slices.DeleteFunc(row, func(x sample) bool { return x.t >= s.uploadedUntil }); len(got[key]) == 0 {
				delete(got, key)
			}
		}
		if a, b := formatSamples(s.expected(s.from, s.uploadedUntil)), formatSamples(got); a != b {
			w.Errorf("the replacement cluster has different samples: %s", difference(a, b))
		}
		return nil
	})
}
