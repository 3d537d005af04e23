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
	// longer is how many lives of other tests take the time of one here.
	longer = 4
	// historyKeeps is how long the nodes keep samples that are in the object storage.
	historyKeeps = 6 * time.Hour
	// behind is how far the object storage may be behind what is written. The nodes keep what it lacks for a day longer.
	behind = 20 * time.Hour
	// replacedStays is how long the object storage keeps what was replaced.
	replacedStays = 49 * time.Hour
	// scrapeEvery is the time between two samples of a series.
	scrapeEvery = 5 * time.Minute
	// takenWithin is how long a write may take while faults come one after another.
	takenWithin = 15 * time.Minute
	// paceWithin is how long the object storage may take to catch up: some requests to it hang for minutes.
	paceWithin = 3 * time.Hour
)

// TestHistory lets days pass in which the nodes keep hours. The rest is in an object storage that misbehaves as much as they do.
func TestHistory(t *testing.T) {
	for seed := range seedsOfLongLives(t, longer) {
		inWorld(t, seed, historyRounds, (*world).liveLong)
	}
}

// liveLong is some rounds of faults while the samples of the last hours come in, with a night between two of them. Each night all machines are off.
func (w *world) liveLong() {
	w.cloud = newCloud(w.rng(5, 0))
	w.keeps = historyKeeps
	w.config = "global: {external_labels: {cluster: sim}}"
	w.begin()
	defer w.end()
	w.awaitWell()
	start := time.Now().Add(-12 * time.Hour).UnixMilli()
	s := &scribe{w: w, chronicle: chronicle{series: map[string]*annals{}}, rng: w.rng(6, 0), from: start, to: start}
	ctx, cancel := context.WithCancel(w.Context())
	var readers sync.WaitGroup
	defer readers.Wait()
	defer cancel()
	for i, m := range w.machines {
		readers.Go(func() { s.read(ctx, m, w.rng(7, i)) })
	}
	for round := range historyRounds {
		rng := w.rng(8, round)
		w.cloud.draw(rng)
		w.Logf("%s round %d, object storage: %+v", time.Now().Format(time.DateTime), round, *w.cloud.mood.Load())
		var writer sync.WaitGroup
		writer.Go(func() { s.write(time.Now().Add(-time.Minute).UnixMilli()) })
		for i := range 3 {
			w.strike(10*round + i)
		}
		calm := round%3 == 2 || round == historyRounds-1
		if calm || w.cloud.mood.Load().fail == 1 { // else the writer would wait for ever
			w.cloud.mood.Store(&mood{})
		}
		writer.Wait()
		if w.Failed() {
			return
		}
		if calm {
			s.settle()
		}
		s.night(rng, round == historyRounds-1)
	}
	for range 3 { // for the fence, for a block whose mark was lost, and for the grace period
		w.awaitWell()
		time.Sleep(time.Minute)
		w.switchOff(replacedStays)
	}
	s.onlyListed()
	w.Logf("%d answers, %d errors", s.answers.Load(), s.errors.Load())
}

// night ends all machines at once. Now and then, and in the last night, their disks go back to an earlier one.
func (s *scribe) night(rng *rand.Rand, last bool) {
	for _, m := range s.w.machines {
		m.kill(rng.IntN(2) == 0)
	}
	long := 4*time.Hour + upTo(rng, 14*time.Hour)
	if !s.saved.IsZero() && (last || rng.IntN(4) == 0) {
		s.quiet.Store(true)
		s.w.cloud.mood.Store(&mood{})
		s.putBack()
		time.Sleep(long)
		objects := s.w.cloud.Objects()
		for name := range objects {
			if dir, _, _ := strings.Cut(name, "/"); objects[dir+"/meta.json"] == nil {
				s.forgotten = append(s.forgotten, name)
			}
		}
		s.recall()
		s.quiet.Store(false)
		return
	}
	if s.saved.IsZero() {
		s.save()
	}
	time.Sleep(long)
	s.w.revive()
}

// save keeps the disks of all machines, which are down.
func (s *scribe) save() {
	s.saved, s.nodes = time.Now(), nil
	for i, m := range s.w.machines {
		s.nodes = append(s.nodes, m.id)
		s.w.copyDir(s.savedDir(i), m.dir)
	}
}

func (s *scribe) savedDir(i int) string { return filepath.Join(s.w.dir, fmt.Sprint("saved-", i)) }

func (w *world) copyDir(to, from string) {
	if err := errors.Join(os.RemoveAll(to), os.CopyFS(to, os.DirFS(from))); err != nil {
		w.Fatal(err)
	}
}

// putBack has all machines, which are down, go on from what was saved.
func (s *scribe) putBack() {
	s.w.Logf("%s the disks go back to %s", time.Now().Format(time.DateTime), s.saved.Format(time.DateTime))
	s.w.back = true
	for i, m := range s.w.machines {
		m.id = s.nodes[i]
		s.w.copyDir(m.dir, s.savedDir(i))
	}
}

// recall has them take back from the object storage what they have lost.
func (s *scribe) recall() {
	s.w.revive()
	s.w.awaitWell()
	time.Sleep(time.Minute)
	s.w.within(wellAfter, func() error {
		return s.w.machines[0].use(func(p *process) error {
			got, err := samplesOf(context.Background(), p.longTerm.Queryable, s.from, s.to, everything)
			if err != nil {
				return err
			}
			index, _ := p.fsm.Applied()
			if wrong := s.chronicle.putBack(got, index, s.saved, s.settled, s.shipped); wrong != "" {
				s.w.Errorf("after the disks went back: %s", wrong)
			}
			return nil
		})
	})
	s.saved = time.Time{}
}
