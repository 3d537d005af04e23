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

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/shipper"
	own "github.com/deucaliondb/deucalion/storage"
)

// historyLoad is the workload for long-term storage. It writes, deletes and imports samples
// sequentially, and records each change in a model.
type historyLoad struct {
	w *world
	model
	rng     *rand.Rand
	from    int64 // timestamp of the first sample
	to      int64 // all samples before this timestamp have been sent
	deletes []own.Deletion
	imports int

	// convergedAt is when the bucket was last seen to hold all samples before uploadedUntil.
	convergedAt   time.Time
	uploadedUntil int64
	savedAt       time.Time // when the disks were saved; zero if there is no copy
	savedIDs      []string  // node IDs on the saved disks
	// forgotten are the objects of partial uploads whose recorded intent a rollback has discarded.
	forgotten []string

	results, errors atomic.Int64 // numbers of successful and failed queries
	pauseQueries    atomic.Bool
	// lastFailure is the time of the last failed request, which may still take effect.
	lastFailure time.Time
}

// write extends all series up to the timestamp end, with random deletes and imports in between.
func (s *historyLoad) write(end int64) {
	for s.to < end && !s.w.Failed() {
		s.waitForUploads()
		next := min(end, s.to+upTo(s.rng, 50*time.Minute).Milliseconds())
		s.append(next)
		if s.rng.IntN(8) == 0 && time.Since(s.lastFailure) > time.Minute {
			s.remove()
		}
		if s.rng.IntN(16) == 0 {
			s.importBlock()
		}
		sleepUpTo(s.rng, time.Second)
	}
}

// waitForUploads waits until uploads lag by at most maxUploadLag.
func (s *historyLoad) waitForUploads() {
	s.w.within(uploadTimeout, func() error {
		var late time.Duration
		for _, m := range s.w.machines {
			_ = m.use(func(p *process) error {
				oldest, err := p.fsm.StartTime()
				if newest := p.fsm.MaxTime(); newest >= oldest {
					late = max(late, time.Duration(newest-max(oldest, shipper.OldestNotUploaded(p.fsm)()))*time.Millisecond)
				}
				return err
			})
		}
		if late > maxUploadLag {
			return fmt.Errorf("uploads are %s behind", late)
		}
		return nil
	})
}

// within retries f until it succeeds. After timeout, it marks the test as failed and returns false.
func (w *world) within(timeout time.Duration, f func() error) bool {
	var err error
	for start := time.Now(); time.Since(start) < timeout; time.Sleep(time.Second) {
		if err = f(); err == nil {
			return true
		}
	}
	w.Errorf("%s: still failing after %s: %v", time.Now().Format(time.DateTime), timeout, err)
	return false
}

// commit retries f on random nodes until it succeeds, and records x as acknowledged at the returned
// log index.
func (s *historyLoad) commit(x *change, f func(ctx context.Context, p *process) (uint64, error)) {
	s.w.within(commitTimeout, func() error {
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
			s.lastFailure = time.Now()
		}
		return err
	})
}

// seriesLabels returns the labels of series i at time t. The label "pod" changes daily to simulate
// churn.
func seriesLabels(i int, t int64) labels.Labels {
	day := (t + int64(i)*3600_000) / (24 * 3600_000)
	return labels.FromStrings("__name__", "m", "i", fmt.Sprint(i), "pod", fmt.Sprint(day-20000))
}

func (s *historyLoad) append(end int64) {
	rows := map[string][]sample{}
	names := map[string]labels.Labels{}
	for i := range 6 {
		for t := s.to - s.to%scrapeEvery.Milliseconds() + int64(i)*1000; t < end; t += scrapeEvery.Milliseconds() {
			if ls := seriesLabels(i, t); t >= s.to {
				names[ls.String()] = ls
				rows[ls.String()] = append(rows[ls.String()], sample{t, float64(t/1000) * float64(i)})
			}
		}
	}
	x := &change{sentAt: time.Now()}
	for key, row := range rows {
		s.model.write(x, names[key], row)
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
		out, err := b.Commit(ctx, p.cluster.Requests)
		if err == nil && len(out.Refused) > 0 {
			s.w.Errorf("samples up to %s were rejected on %s: %v", formatTime(end), p.m.id, out.Refused)
		}
		return out.Index, err
	})
}

// randomQuery returns a random time range before end, and a random matcher.
func (s *historyLoad) randomQuery(rng *rand.Rand, end int64) (mint, maxt int64, m *labels.Matcher) {
	mint = s.from + rng.Int64N(end-s.from)
	maxt = min(end, mint+int64(math.Exp(4+rng.Float64()*8))*1000) // between a minute and two days long
	return mint, maxt, queryMatchers[rng.IntN(len(queryMatchers))]
}

// queryMatchers are the matchers that queries and deletes use.
var queryMatchers = []*labels.Matcher{
	everything, labels.MustNewMatcher(labels.MatchRegexp, "i", "[0-2]"), labels.MustNewMatcher(labels.MatchNotEqual, "i", "1"),
	labels.MustNewMatcher(labels.MatchEqual, "i", "1"), labels.MustNewMatcher(labels.MatchEqual, "i", "2"), labels.MustNewMatcher(labels.MatchEqual, "i", "3"),
	labels.MustNewMatcher(labels.MatchEqual, "i", "4"), labels.MustNewMatcher(labels.MatchEqual, "i", "6"), labels.MustNewMatcher(labels.MatchEqual, "pod", "819"),
}

var everything = labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+")

func (s *historyLoad) remove() {
	s.removeRange(s.randomQuery(s.rng, s.to))
}

func (s *historyLoad) removeRange(mint, maxt int64, m *labels.Matcher) {
	x := &change{deletes: true, sentAt: time.Now()}
	n := s.model.remove(x, mint, maxt, m)
	s.deletes = append(s.deletes, own.Deletion{Mint: mint, Maxt: maxt, Selectors: [][]*labels.Matcher{{m}}})
	e := entry.EncodeDelete(entry.Delete{ID: fmt.Sprint("delete-", len(s.deletes)), Mint: mint, Maxt: maxt, Selectors: [][]*labels.Matcher{{m}}})
	s.w.Logf("%s delete %s from %s to %s: %d samples", time.Now().Format(time.TimeOnly), m, formatTime(mint), formatTime(maxt), n)
	s.commit(x, func(ctx context.Context, p *process) (uint64, error) {
		r, err := p.cluster.Requests.Propose(ctx, e)
		return r.Index, err
	})
}

// importBlock imports a block that spans a few hours, which may be older than the local retention.
// Existing samples take precedence over imported ones.
func (s *historyLoad) importBlock() {
	end := s.to - upTo(s.rng, localRetention).Milliseconds()
	if s.rng.IntN(2) == 0 {
		end = s.from + 1 + s.rng.Int64N(s.to-s.from)
	}
	s.importRange(max(s.from, end-1-upTo(s.rng, localRetention).Milliseconds()), end)
}

func (s *historyLoad) importRange(begin, end int64) {
	existing := s.expected(begin, end)
	x := &change{sentAt: time.Now()}
	var series []storage.Series
	for i := range 8 { // Series 6 and 7 only exist in imports.
		var row, fresh []sample
		ls := seriesLabels(i, begin)
		taken := map[int64]bool{}
		for _, x := range existing[ls.String()] {
			taken[x.t] = true
		}
		for t := begin - begin%scrapeEvery.Milliseconds() + int64(i)*1000; t < end; t += scrapeEvery.Milliseconds() / 2 {
			if t < begin {
				continue
			}
			row = append(row, sample{t, importedValue(t)})
			if !taken[t] {
				fresh = append(fresh, row[len(row)-1])
			}
		}
		if len(row) > 0 {
			s.model.write(x, ls, fresh)
			series = append(series, storage.NewListSeries(ls, chunkSamples(row)))
		}
	}
	if len(series) == 0 {
		return
	}
	s.imports++
	s.w.Logf("%s import from %s to %s", time.Now().Format(time.TimeOnly), formatTime(begin), formatTime(end))
	dir, err := tsdb.CreateBlock(series, filepath.Join(s.w.dir, fmt.Sprint("import-", s.imports)), 0, slog.New(slog.DiscardHandler))
	if err != nil {
		s.w.Error(err)
		return
	}
	s.commit(x, func(ctx context.Context, p *process) (uint64, error) {
		if _, err := p.imports.ImportBlocks(ctx, imports.Options{}, dir); err != nil {
			return 0, err
		}
		return p.cluster.Requests.ReadIndex(ctx)
	})
}

// importedValue returns the value of an imported sample with timestamp t.
func importedValue(t int64) float64 { return -float64(t / 1000) }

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
