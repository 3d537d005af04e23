// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/storage"
)

// watcher queries a replica from a separate goroutine while the replica applies entries, freezes,
// flushes, compacts and restores snapshots.
//
// Each query is checked against a range of log indexes: from the index that was applied before the
// query to the last one that was started when it finished. The query must return every sample that
// existed throughout that range, and only samples that existed at some point in it.
type watcher struct {
	w       *twin
	r       *replica
	rng     *rand.Rand
	kicks   chan struct{}
	cancel  context.CancelFunc
	wg      sync.WaitGroup
	failure atomic.Pointer[error]

	// These counters may be read only after stop.
	complete int // Queries that did not overlap a restore.
	during   int // Queries that ran entirely within a restore.
}

func (w *twin) startWatchers(seed uint64) (out []*watcher) {
	for i, r := range w.replicas {
		if !r.watch {
			continue
		}
		ctx, cancel := context.WithCancel(context.Background())
		x := &watcher{w: w, r: r, rng: rand.New(rand.NewPCG(seed, uint64(1+i))), kicks: make(chan struct{}, 1), cancel: cancel}
		x.wg.Go(func() { x.run(ctx) })
		out = append(out, x)
	}
	return out
}

// kick requests a query. The watcher waits for requests instead of spinning, to save CPU.
func (x *watcher) kick() {
	select {
	case x.kicks <- struct{}{}:
	default:
	}
}

func (x *watcher) stop() {
	x.cancel()
	x.wg.Wait()
}

func (x *watcher) err() error {
	if e := x.failure.Load(); e != nil {
		return *e
	}
	return nil
}

func (x *watcher) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-x.kicks:
		}
		if err := x.query(ctx); err != nil && ctx.Err() == nil {
			x.failure.Store(&err)
			return
		}
	}
}

// queryResult holds the samples that a query returned, by series and timestamp.
type queryResult map[int]map[int64]string

func (x *watcher) query(ctx context.Context) error {
	x.r.mu.RLock()
	defer x.r.mu.RUnlock()
	f := x.r.f
	mint, maxt := int64(-1<<50), int64(1<<50)
	if x.rng.IntN(2) == 0 {
		maxt = f.MaxTime() + minute
		mint = maxt - x.rng.Int64N(400*minute)
	}
	method := queryMethods[x.rng.IntN(len(queryMethods))]

	restores := x.r.restores.Load()
	applied, _ := f.Applied()
	lo := int64(applied)
	if restores%2 == 1 {
		lo = min(lo, x.r.low.Load())
	}
	got, err := method.query(ctx, f, mint, maxt)
	if err != nil {
		return fmt.Errorf("%s: %w", method.name, err)
	}
	hi := x.w.begun.Load()
	switch {
	case x.r.restores.Load() != restores:
		lo = 0 // The state was replaced, so no sample is guaranteed to be visible.
	case restores%2 == 1:
		x.during++
	default:
		x.complete++
	}
	if err := x.w.model.check(got, mint, maxt, lo, hi); err != nil {
		return fmt.Errorf("%s of [%d, %d], entries %d to %d: %w", method.name, mint, maxt, lo, hi, err)
	}
	return queryOtherState(ctx, f)
}

// check compares a query result with the model's history between the log indexes lo and hi.
func (m *twinModel) check(got queryResult, mint, maxt, lo, hi int64) error {
	m.mu.RLock()
	defer m.mu.RUnlock()
	for s, ts := range got {
		for t, v := range ts {
			if !slices.ContainsFunc(m.history[s][t], func(l sampleVersion) bool { return l.text == v && l.from <= hi && l.to > lo }) {
				return fmt.Errorf("%s has %q at %d, which did not exist: %v", seriesLabels(s), v, t, m.history[s][t])
			}
		}
	}
	for s, ts := range m.history {
		for t, ls := range ts {
			for _, l := range ls {
				if _, ok := got[s][t]; !ok && mint <= t && t <= maxt && l.from <= lo && l.to > hi {
					return fmt.Errorf("%s is missing %q at %d, which existed throughout: %v", seriesLabels(s), l.text, t, ls)
				}
			}
		}
	}
	return nil
}

// queryMethods lists the read paths that a watcher chooses from.
var queryMethods = []struct {
	name  string
	query func(context.Context, *FSM, int64, int64) (queryResult, error)
}{
	{"Next", func(ctx context.Context, f *FSM, mint, maxt int64) (queryResult, error) {
		return querySamples(ctx, f, mint, maxt, false)
	}},
	{"Seek", func(ctx context.Context, f *FSM, mint, maxt int64) (queryResult, error) {
		return querySamples(ctx, f, mint, maxt, true)
	}},
	{"exact Next", func(ctx context.Context, f *FSM, mint, maxt int64) (queryResult, error) {
		return querySamples(ctx, f.ExactQueryable(), mint, maxt, false)
	}},
	{"chunks", queryChunks},
}

func querySamples(ctx context.Context, qa promstorage.Queryable, mint, maxt int64, seek bool) (queryResult, error) {
	q, err := qa.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	defer q.Close()
	out := queryResult{}
	ss := q.Select(ctx, true, &promstorage.SelectHints{Start: mint, End: maxt}, everything)
	for ss.Next() {
		it := ss.At().Iterator(nil)
		first := it.Next
		if seek {
			first = func() chunkenc.ValueType { return it.Seek(mint) }
		}
		if err := out.add(ss.At().Labels(), it, first()); err != nil {
			return nil, err
		}
	}
	return out, ss.Err()
}

func queryChunks(ctx context.Context, f *FSM, mint, maxt int64) (queryResult, error) {
	q, err := f.ChunkQuerier(mint, maxt)
	if err != nil {
		return nil, err
	}
	defer q.Close()
	out := queryResult{}
	ss := q.Select(ctx, true, nil, everything)
	for ss.Next() {
		var it chunks.Iterator
		for it = ss.At().Iterator(nil); it.Next(); {
			samples := it.At().Chunk.Iterator(nil)
			if err := out.add(ss.At().Labels(), samples, samples.Next()); err != nil {
				return nil, err
			}
		}
		if err := it.Err(); err != nil {
			return nil, err
		}
	}
	return out, ss.Err()
}

// add adds the remaining samples of an iterator. vt is the type of its current sample.
func (s queryResult) add(ls labels.Labels, it chunkenc.Iterator, vt chunkenc.ValueType) error {
	n := seriesNumber(ls)
	if !labels.Equal(ls, seriesLabels(n)) {
		return fmt.Errorf("unexpected series %s", ls)
	}
	if s[n] == nil {
		s[n] = map[int64]string{}
	}
	last := int64(math.MinInt64)
	for ; vt != chunkenc.ValNone; vt = it.Next() {
		x := storage.SampleAt(it, vt)
		if _, ok := s[n][x.T]; ok || x.T <= last {
			return fmt.Errorf("%s: %d comes after %d", ls, x.T, last)
		}
		last = x.T
		s[n][x.T] = valueAndStartText(x)
	}
	return it.Err()
}

// queryOtherState exercises the read paths for which the model has no history. twin.compare checks
// their results while the replica is idle.
func queryOtherState(ctx context.Context, f *FSM) error {
	q, err := f.Querier(-1<<50, 1<<50)
	if err != nil {
		return err
	}
	defer q.Close()
	values, _, err := q.LabelValues(ctx, "i", nil)
	if err != nil {
		return err
	}
	for _, v := range values {
		if n, err := strconv.Atoi(v); err != nil || n >= numSeries {
			return fmt.Errorf("label value %q", v)
		}
	}
	eq, err := f.ExemplarQuerier(ctx)
	if err != nil {
		return err
	}
	if _, err := eq.Select(math.MinInt64, math.MaxInt64, []*labels.Matcher{everything}); err != nil {
		return err
	}
	f.MetricMetadata()
	_, err = f.Stats("g", 10)
	return err
}
