// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

// queryLoop queries random ranges on m until ctx is canceled. Each query must either fail or return
// a correct result.
func (s *historyLoad) queryLoop(ctx context.Context, m *machine, rng *rand.Rand) {
	for ; ctx.Err() == nil; sleepUpTo(rng, 2*time.Second) {
		s.mu.Lock()
		to := s.to
		s.mu.Unlock()
		if to > s.from && !s.pauseQueries.Load() {
			mint, maxt, x := s.randomQuery(rng, to)
			_ = s.checkQuery(m, mint, maxt, x)
		}
	}
}

func (s *historyLoad) checkQuery(m *machine, mint, maxt int64, x *labels.Matcher) error {
	return m.use(func(p *process) error {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		index, _ := p.fsm.Applied()
		got, err := samplesOf(ctx, p.longTerm.Queryable, mint, maxt, x)
		if err != nil {
			s.errors.Add(1)
			return err
		}
		maps.DeleteFunc(got, func(key string, _ []sample) bool { return strings.Contains(key, trialPod) })
		// A sample that has just arrived may be after maxt. PromQL ignores such samples.
		for key, row := range got {
			got[key] = slices.DeleteFunc(row, func(x sample) bool { return x.t > maxt })
		}
		s.results.Add(1)
		if wrong := s.check(got, index, mint, maxt, x); wrong != "" {
			s.w.Errorf("%s: %s at index %d, query for %s from %s to %s: %s", time.Now().Format(time.DateTime), m.id, index, x, formatTime(mint), formatTime(maxt), wrong)
		}
		return nil
	})
}

// checkConverged checks that the nodes and the bucket have the expected samples soon after the last
// fault.
func (s *historyLoad) checkConverged() {
	s.w.awaitHealthy()
	var c bucket.Catalog
	var until int64
	check := func() error {
		for _, m := range s.w.machines {
			err := m.use(func(p *process) (err error) {
				c, until, err = s.uploaded(p)
				return err
			})
			if err == nil {
				err = s.checkQuery(m, s.from, s.to, everything)
			}
			if err != nil {
				return fmt.Errorf("%s: %w", m.id, err)
			}
		}
		return nil
	}
	fence := func() time.Duration { return time.Until(time.UnixMilli(c.FencedUntil)) }
	s.w.within(recoveryTimeout, func() error {
		if err := check(); fence() <= 0 {
			return err
		}
		return nil
	})
	if fence() > 0 { // Compaction is paused after a rollback or a clone.
		s.w.restartAfter(fence())
		s.w.within(recoveryTimeout, check)
	}
	if s.w.Failed() {
		return
	}
	got, err := s.readWithTSDB(c, until)
	if err != nil {
		s.w.Error(err)
		return
	}
	want := s.expected(s.from, until)
	maps.DeleteFunc(want, func(key string, _ []sample) bool { return strings.Contains(key, sidecarPod) })
	if a, b := formatSamples(want), formatSamples(got); a != b {
		s.w.Errorf("the bucket does not have the expected samples: %s", difference(a, b))
	}
	s.convergedAt, s.uploadedUntil = time.Now(), until
	s.w.Logf("%s converged: %d blocks, %d series, uploaded until %s", time.Now().Format(time.DateTime), len(c.Blocks), len(got), formatTime(until))
}

// uploaded returns the catalog, and an error unless all uploads and compactions are done.
func (s *historyLoad) uploaded(p *process) (c bucket.Catalog, until int64, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := p.catchUp(ctx); err != nil {
		return c, 0, err
	}
	until = shipper.UploadPosition(p.fsm)
	if c, err = bucket.CatalogOf(p.fsm); err != nil {
		return c, 0, err
	}
	if decided := compaction.Window(s.to-time.Hour.Milliseconds()-scrapeEvery.Milliseconds(), compaction.Partition) * compaction.Partition; until < decided {
		return c, 0, fmt.Errorf("uploaded until %s, want %s", formatTime(until), formatTime(decided))
	}
	if n := p.metric("deucalion_ship_pending_changes") + p.metric("deucalion_ship_missing_blocks"); n > 0 {
		return c, 0, fmt.Errorf("%v changes are pending or blocks are missing", n)
	}
	// A small block may stay beside a large one, and an import beyond the upload position waits for
	// the local samples of its time.
	own := bucket.ByPrecedence(ownBlocks(c))
	size := func(b bucket.Block) compaction.Size { return compaction.Size{Bytes: b.Bytes()} }
	for i, a := range own {
		k := slices.IndexFunc(own[i+1:], func(b bucket.Block) bool { return b.Overlaps(a.MinTime, a.MaxTime-1) })
		if k < 0 || a.MaxTime > until {
			continue
		}
		b := own[i+1+k]
		if a.MinTime == b.MinTime && a.MaxTime == b.MaxTime && compaction.Worthwhile([]bucket.Block{a, b}, size) != nil {
			return c, 0, fmt.Errorf("blocks of similar size from %s to %s have not been compacted", formatTime(a.MinTime), formatTime(a.MaxTime))
		}
	}
	return c, until, nil
}

func ownBlocks(c bucket.Catalog) []bucket.Block {
	return slices.DeleteFunc(slices.Clone(c.Blocks), func(b bucket.Block) bool { return b.Owner != bucket.Own })
}

// restartAfter stops all nodes, lets d of simulated time pass, and waits until they are healthy
// again.
func (w *world) restartAfter(d time.Duration) {
	for _, m := range w.machines {
		if m.running.Load() != nil {
			m.stop()
		}
	}
	time.Sleep(d)
	w.awaitHealthy()
}

// checkNoOrphans checks that the bucket holds no objects other than those of the catalog's blocks.
// The grace period for deletions must have passed.
func (s *historyLoad) checkNoOrphans() {
	s.w.awaitHealthy()
	s.w.within(recoveryTimeout, func() error {
		return s.w.machines[0].use(func(p *process) error {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			if err := p.catchUp(ctx); err != nil {
				return err
			}
			c, err := bucket.CatalogOf(p.fsm)
			if err != nil {
				return err
			}
			left := s.w.bucket.Objects()
			// These marks are never deleted.
			maps.DeleteFunc(left, func(_ string, text []byte) bool { return strings.Contains(string(text), bucket.Emptied) })
			for _, name := range append(s.forgotten, c.Record) {
				delete(left, name)
			}
			for _, b := range c.Blocks {
				for object := range left {
					if strings.HasPrefix(object, b.ULID.String()) && !strings.Contains(object, "deletion-mark") {
						delete(left, object)
					}
				}
			}
			if len(left) > 0 {
				return fmt.Errorf("%d orphaned objects are left: %s", len(left), slices.Sorted(maps.Keys(left)))
			}
			return nil
		})
	})
}

// readWithTSDB downloads the cluster's own blocks and reads them with Prometheus's TSDB. It only
// returns samples before end, because the blocks may hold an incomplete set of later samples.
func (s *historyLoad) readWithTSDB(c bucket.Catalog, end int64) (map[string][]sample, error) {
	out := map[string][]sample{}
	for _, b := range bucket.ByPrecedence(ownBlocks(c)) {
		dir, err := os.MkdirTemp(s.w.dir, "plain-")
		if err != nil {
			return nil, err
		}
		if err := bucket.Download(context.Background(), s.w.bucket.InMemBucket, b.ULID, dir); err != nil {
			return nil, err
		}
		block, err := tsdb.OpenBlock(slog.New(slog.DiscardHandler), dir, nil, nil)
		if err != nil {
			return nil, err
		}
		some, err := samplesOf(context.Background(), storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) {
			return tsdb.NewBlockQuerier(block, mint, maxt)
		}), b.MinTime, min(end, b.MaxTime)-1, everything)
		if err := errors.Join(err, block.Close(), os.RemoveAll(dir)); err != nil {
			return nil, err
		}
		for key, row := range some {
			out[key] = append(out[key], row...)
		}
	}
	for key, row := range out {
		slices.SortStableFunc(row, func(a, b sample) int { return int(a.t - b.t) })
		out[key] = slices.CompactFunc(row, func(a, b sample) bool { return a.t == b.t })
	}
	return out, nil
}
