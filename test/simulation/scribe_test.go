// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/ship"
	own "github.com/deucaliondb/deucalion/storage"
)

// scribe writes, deletes and imports, one after the other, and knows what must be there.
type scribe struct {
	w *world
	chronicle
	rng     *rand.Rand
	from    int64 // the time of the first sample
	to      int64 // all before it is written
	deletes []own.Deletion
	imports int

	settled time.Time // when all was in the object storage up to
	shipped int64
	saved   time.Time // when the disks were, zero if they were not
	nodes   []string  // that were on them
	// forgotten are the objects of partial uploads whose recorded intent a rollback has discarded.
	forgotten []string

	answers, errors atomic.Int64 // of reads
	quiet           atomic.Bool  // nobody reads
	// doubt is when a request failed that may still be under way.
	doubt time.Time
}

// write brings all series up to a time, with deletes and imports in between.
func (s *scribe) write(end int64) {
	for s.to < end && !s.w.Failed() {
		s.keepPace()
		next := min(end, s.to+upTo(s.rng, 50*time.Minute).Milliseconds())
		s.append(next)
		if s.rng.IntN(8) == 0 && time.Since(s.doubt) > time.Minute {
			s.remove()
		}
		if s.rng.IntN(16) == 0 {
			s.bringIn()
		}
		sleepUpTo(s.rng, time.Second)
	}
}

// keepPace waits until the object storage is not too far behind: the nodes do not keep what it lacks for ever.
func (s *scribe) keepPace() {
	s.w.within(paceWithin, func() error {
		var late time.Duration
		for _, m := range s.w.machines {
			_ = m.use(func(p *process) error {
				oldest, err := p.fsm.StartTime()
				if newest := p.fsm.MaxTime(); newest >= oldest {
					late = max(late, time.Duration(newest-max(oldest, ship.NotUploaded(p.fsm, p.cloud != nil)))*time.Millisecond)
				}
				return err
			})
		}
		if late > behind {
			return fmt.Errorf("the object storage is %s behind", late)
		}
		return nil
	})
}

// within repeats f until it succeeds.
func (w *world) within(patience time.Duration, f func() error) bool {
	var err error
	for start := time.Now(); time.Since(start) < patience; time.Sleep(time.Second) {
		if err = f(); err == nil {
			return true
		}
	}
	w.Errorf("%s: for %s: %v", time.Now().Format(time.DateTime), patience, err)
	return false
}

// commit repeats f on one node after another until it is acknowledged.
func (s *scribe) commit(x *change, f func(ctx context.Context, p *process) (uint64, error)) {
	s.w.within(takenWithin, func() error {
		err := s.w.machines[s.rng.IntN(len(s.w.machines))].use(func(p *process) error {
			ctx, cancel := context.WithTimeout(context.Background(), 10*clientTimeout)
			defer cancel()
			index, err := f(ctx, p)
			if err == nil {
				s.acknowledge(x, index)
			}
			return err
		})
		if err != nil {
			s.doubt = time.Now()
		}
		return err
	})
}

// name is that of a series. It has another one each day, as it is with pods.
func name(i int, t int64) labels.Labels {
	day := (t + int64(i)*3600_000) / (24 * 3600_000)
	return labels.FromStrings("__name__", "m", "i", fmt.Sprint(i), "pod", fmt.Sprint(day-20000))
}

func (s *scribe) append(end int64) {
	rows := map[string][]sample{}
	names := map[string]labels.Labels{}
	for i := range 6 {
		for t := s.to - s.to%scrapeEvery.Milliseconds() + int64(i)*1000; t < end; t += scrapeEvery.Milliseconds() {
			if ls := name(i, t); t >= s.to {
				names[ls.String()] = ls
				rows[ls.String()] = append(rows[ls.String()], sample{t, float64(t/1000) * float64(i)})
			}
		}
	}
	x := &change{since: time.Now()}
	for key, row := range rows {
		s.chronicle.write(x, names[key], row)
	}
	s.mu.Lock()
	s.to = end
	s.mu.Unlock()
	if len(rows) == 0 {
		return
	}
	s.commit(x, func(ctx context.Context, p *process) (uint64, error) {
		b := p.fsm.NewBatch()
		defer b.Release()
		for key, row := range rows {
			b.Series(names[key])
			for _, x := range row {
				b.Add(own.Sample{T: x.t, V: x.v})
			}
		}
		out, err := b.Commit(ctx, p.cluster)
		if err == nil && len(out.Refused) > 0 {
			s.w.Errorf("samples up to %s refused on %s: %v", clock(end), p.m.id, out.Refused)
		}
		return out.Index, err
	})
}

// ask draws a range of all of history, and series.
func (s *scribe) ask(rng *rand.Rand, end int64) (mint, maxt int64, m *labels.Matcher) {
	mint = s.from + rng.Int64N(end-s.from)
	maxt = min(end, mint+int64(math.Exp(4+rng.Float64()*8))*1000) // from a minute to two days
	return mint, maxt, asked[rng.IntN(len(asked))]
}

// asked are what readers and deletes select by.
var asked = []*labels.Matcher{
	everything, labels.MustNewMatcher(labels.MatchRegexp, "i", "[0-2]"), labels.MustNewMatcher(labels.MatchNotEqual, "i", "1"),
	labels.MustNewMatcher(labels.MatchEqual, "i", "1"), labels.MustNewMatcher(labels.MatchEqual, "i", "2"), labels.MustNewMatcher(labels.MatchEqual, "i", "3"),
	labels.MustNewMatcher(labels.MatchEqual, "i", "4"), labels.MustNewMatcher(labels.MatchEqual, "i", "6"), labels.MustNewMatcher(labels.MatchEqual, "pod", "819"),
}

var everything = labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+")

func (s *scribe) remove() {
	s.removeRange(s.ask(s.rng, s.to))
}

func (s *scribe) removeRange(mint, maxt int64, m *labels.Matcher) {
	x := &change{deletes: true, since: time.Now()}
	n := s.chronicle.remove(x, mint, maxt, m)
	s.deletes = append(s.deletes, own.Deletion{Mint: mint, Maxt: maxt, Selectors: [][]*labels.Matcher{{m}}})
	e := entry.EncodeDelete(entry.Delete{ID: fmt.Sprint("delete-", len(s.deletes)), Mint: mint, Maxt: maxt, Selectors: [][]*labels.Matcher{{m}}})
	s.w.Logf("%s delete %s from %s to %s: %d samples", time.Now().Format(time.TimeOnly), m, clock(mint), clock(maxt), n)
	s.commit(x, func(ctx context.Context, p *process) (uint64, error) {
		r, err := p.cluster.Propose(ctx, e)
		return r.Index, err
	})
}

// bringIn imports a block of some hours, which the nodes may not keep any more. What is there wins.
func (s *scribe) bringIn() {
	end := s.to - upTo(s.rng, historyKeeps).Milliseconds()
	if s.rng.IntN(2) == 0 {
		end = s.from + 1 + s.rng.Int64N(s.to-s.from)
	}
	begin := max(s.from, end-1-upTo(s.rng, historyKeeps).Milliseconds())
	there := s.now(begin, end)
	x := &change{since: time.Now()}
	var series []storage.Series
	for i := range 8 { // some of which nobody else writes
		var row, fresh []sample
		ls := name(i, begin)
		taken := map[int64]bool{}
		for _, x := range there[ls.String()] {
			taken[x.t] = true
		}
		for t := begin - begin%scrapeEvery.Milliseconds() + int64(i)*1000; t < end; t += scrapeEvery.Milliseconds() / 2 {
			if t < begin {
				continue
			}
			row = append(row, sample{t, imported(t)})
			if !taken[t] {
				fresh = append(fresh, row[len(row)-1])
			}
		}
		if len(row) > 0 {
			s.chronicle.write(x, ls, fresh)
			series = append(series, storage.NewListSeries(ls, chunkSamples(row)))
		}
	}
	if len(series) == 0 {
		return
	}
	s.imports++
	s.w.Logf("%s import from %s to %s", time.Now().Format(time.TimeOnly), clock(begin), clock(end))
	dir, err := tsdb.CreateBlock(series, filepath.Join(s.w.dir, fmt.Sprint("import-", s.imports)), 0, slog.New(slog.DiscardHandler))
	if err != nil {
		s.w.Error(err)
		return
	}
	s.commit(x, func(ctx context.Context, p *process) (uint64, error) {
		if _, err := p.imports.ImportBlocks(ctx, dir); err != nil {
			return 0, err
		}
		return p.cluster.ReadIndex(ctx)
	})
}

// imported is the value of each sample that is imported.
func imported(t int64) float64 { return -float64(t / 1000) }

type chunkSample struct {
	chunks.Sample
	sample
}

func (s chunkSample) T() int64 { return s.t }

func (chunkSample) ST() int64 { return 0 }

func (s chunkSample) F() float64 { return s.v }

func (chunkSample) Type() chunkenc.ValueType { return chunkenc.ValFloat }

func chunkSamples(row []sample) (out []chunks.Sample) {
	for _, x := range row {
		out = append(out, chunkSample{sample: x})
	}
	return out
}
