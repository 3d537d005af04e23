// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

const (
	historyRounds = 7
	// longRunCost is the number of ordinary runs that take as long as one run with long-term
	// storage.
	longRunCost = 4
	// localRetention is how long the nodes keep samples that have been uploaded.
	localRetention = 6 * time.Hour
	// maxUploadLag is how far uploads may lag behind writes.
	maxUploadLag = 20 * time.Hour
	// pastGracePeriod is slightly longer than the time for which the bucket keeps replaced blocks.
	pastGracePeriod = 73 * time.Hour
	// scrapeEvery is the time between two samples of a series.
	scrapeEvery = 5 * time.Minute
	// commitTimeout bounds the retries of a write during consecutive faults.
	commitTimeout = 15 * time.Minute
	// uploadTimeout bounds the wait for uploads to catch up. It is long because some requests to
	// the bucket hang for minutes.
	uploadTimeout = 3 * time.Hour
)

// TestHistory simulates several days with a local retention of a few hours. Older samples are in an
// object storage that fails as often as the nodes do.
func TestHistory(t *testing.T) {
	for seed := range seedsForLongRuns(t, longRunCost) {
		inWorld(t, seed, historyRounds, (*world).runHistory)
	}
}

// runHistory runs several rounds, in each of which the samples of the past hours are written while
// faults are injected. Between two rounds, all machines are off for a night.
func (w *world) runHistory() {
	w.bucket = newFlakyBucket(w.rng(5, 0))
	w.retention = localRetention
	w.config = "global: {external_labels: {cluster: sim}}"
	w.startCluster()
	defer w.stopAll()
	w.awaitHealthy()
	start := time.Now().Add(-12 * time.Hour).UnixMilli()
	s := &historyLoad{w: w, model: model{series: map[string]*seriesModel{}}, rng: w.rng(6, 0), from: start, to: start}
	ctx, cancel := context.WithCancel(w.Context())
	var readers sync.WaitGroup
	defer readers.Wait()
	defer cancel()
	for i, m := range w.machines {
		readers.Go(func() { s.queryLoop(ctx, m, w.rng(7, i)) })
	}
	for round := range historyRounds {
		rng := w.rng(8, round)
		w.bucket.randomizeFaults(rng)
		w.Logf("%s round %d, object storage: %+v", time.Now().Format(time.DateTime), round, *w.bucket.rates.Load())
		var writer sync.WaitGroup
		writer.Go(func() { s.write(time.Now().Add(-time.Minute).UnixMilli()) })
		for i := range 3 {
			w.injectFault(10*round + i)
		}
		calm := round%3 == 2 || round == historyRounds-1
		if calm || w.bucket.rates.Load().fail == 1 { // Otherwise the writer would never finish.
			w.bucket.rates.Store(&faultRates{})
		}
		writer.Wait()
		if w.Failed() {
			return
		}
		if calm {
			s.checkConverged()
		}
		if round == historyRounds-1 { // An import on both sides of the upload position.
			s.importRange(s.uploadedUntil-3*time.Hour.Milliseconds(), s.to)
			s.checkConverged()
		}
		s.night(rng, round == historyRounds-1)
	}
	// One restart each for the fence, for a block whose mark was lost, and for the grace period.
	for range 3 {
		w.awaitHealthy()
		time.Sleep(time.Minute)
		w.restartAfter(pastGracePeriod)
	}
	s.checkNoOrphans()
	w.Logf("%d query results checked, %d query errors", s.results.Load(), s.errors.Load())
}

// night kills all machines and restarts them hours later. Sometimes, and always in the last night,
// it rolls their disks back to an earlier night.
func (s *historyLoad) night(rng *rand.Rand, last bool) {
	for _, m := range s.w.machines {
		m.kill(rng.IntN(2) == 0)
	}
	long := 4*time.Hour + upTo(rng, 14*time.Hour)
	if !s.savedAt.IsZero() && (last || rng.IntN(4) == 0) {
		s.pauseQueries.Store(true)
		s.w.bucket.rates.Store(&faultRates{})
		s.restoreDisks()
		time.Sleep(long)
		objects := s.w.bucket.Objects()
		for name := range objects {
			if dir, _, _ := strings.Cut(name, "/"); objects[dir+"/meta.json"] == nil {
				s.forgotten = append(s.forgotten, name)
			}
		}
		s.recoverFromBucket()
		s.pauseQueries.Store(false)
		return
	}
	if s.savedAt.IsZero() {
		s.saveDisks()
	}
	time.Sleep(long)
	s.w.restartStopped()
}

// saveDisks copies the data directories of all machines, which must be down.
func (s *historyLoad) saveDisks() {
	s.savedAt, s.savedIDs = time.Now(), nil
	for i, m := range s.w.machines {
		s.savedIDs = append(s.savedIDs, m.id)
		s.w.copyDir(s.savedDir(i), m.dir)
	}
}

func (s *historyLoad) savedDir(i int) string { return filepath.Join(s.w.dir, fmt.Sprint("saved-", i)) }

func (w *world) copyDir(to, from string) {
	if err := errors.Join(os.RemoveAll(to), os.CopyFS(to, os.DirFS(from))); err != nil {
		w.Fatal(err)
	}
}

// restoreDisks rolls all machines back to the copies from saveDisks. The machines must be down.
func (s *historyLoad) restoreDisks() {
	s.w.Logf("%s rolling the disks back to %s", time.Now().Format(time.DateTime), s.savedAt.Format(time.DateTime))
	s.w.rollbacks = true
	for i, m := range s.w.machines {
		m.id = s.savedIDs[i]
		s.w.copyDir(m.dir, s.savedDir(i))
	}
}

// recoverFromBucket restarts the machines after a rollback, and checks that they recover the lost
// samples from the bucket.
func (s *historyLoad) recoverFromBucket() {
	s.w.restartStopped()
	s.w.awaitHealthy()
	time.Sleep(time.Minute)
	s.w.within(recoveryTimeout, func() error {
		return s.w.machines[0].use(func(p *process) error {
			got, err := samplesOf(context.Background(), p.longTerm.Queryable, s.from, s.to, everything)
			if err != nil {
				return err
			}
			index, _ := p.fsm.Applied()
			if wrong := s.model.rollBack(got, index, s.savedAt, s.convergedAt, s.uploadedUntil); wrong != "" {
				s.w.Errorf("after the disk rollback: %s", wrong)
			}
			return nil
		})
	})
	s.savedAt = time.Time{}
}
