// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package writers

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/fsm/entry"
	own "github.com/deucaliondb/deucalion/storage"
)

const (
	// lookback is how long a sample stays visible to queries by default, in milliseconds.
	lookback = 5 * 60_000
	// maxClockSkew is how far the clock of a ready node can be ahead, in milliseconds.
	maxClockSkew = 10_000
)

// Range is a half-open range of time in milliseconds.
type Range struct{ From, To int64 }

// FilterOptions describes which samples a Filter selects. All times are in milliseconds.
type FilterOptions struct {
	Mint, Maxt int64
	// Outages are the times in which the cluster did not work. At other times, the island's rule results
	// and failed scrapes only show that it was cut off.
	Outages []Range
	// Final is false while other islands have yet to add their successful scrapes.
	Final bool
	// Now is the current time, and Newest the latest timestamp that the cluster accepts.
	Now, Newest int64
	// Step is called for each series that is read. It may be nil.
	Step func()
	// ClusterTargets returns the targets that the cluster has scraped. It may be nil.
	ClusterTargets func() []entry.ScrapeSlot
}

// Filter reads the samples of an island that the cluster lacks. Not safe for concurrent use.
type Filter struct {
	FilterOptions
	// Future counts the samples that were left out because of their timestamps.
	Future int
	// Selected is the closed range of the samples that have been returned, if there are any.
	Selected Range

	log            *Log
	writers        []Writer
	local, cluster storage.Querier
	targets        map[ID]targetDecisions
	sharedUp       func() map[uint64]bool // Caches findSharedUp.
}

type targetDecisions struct {
	decisions []decision
	allLost   bool // Whether the target's series need not be read.

	// The scrapes are only set if the target shares its series up. The decisions then only serve KeepsAll.
	sharesUp       bool
	local, cluster []scrape
}

// NewFilter returns a Filter for a store and its log. The caller must close it.
func NewFilter(log *Log, local, cluster storage.Queryable, o FilterOptions) (_ *Filter, err error) {
	o.Mint, o.Maxt = max(o.Mint, -never/2), min(o.Maxt, never/2) // The filter reads beyond both.
	f := &Filter{FilterOptions: o, log: log, Selected: Range{never, -never}, targets: map[ID]targetDecisions{}}
	f.sharedUp = sync.OnceValue(f.findSharedUp)
	if f.Step == nil {
		f.Step = func() {}
	}
	mint, maxt := o.Mint-log.Reach(), o.Maxt+log.Reach()
	if f.local, err = local.Querier(mint, maxt); err != nil {
		return nil, err
	}
	if f.cluster, err = cluster.Querier(mint, maxt); err != nil {
		return nil, errors.Join(err, f.local.Close())
	}
	return f, nil
}

// Close releases the queriers.
func (f *Filter) Close() error { return errors.Join(f.local.Close(), f.cluster.Close()) }

// reach returns how far apart a sample of w and a stale marker that is added for it can be.
func (w Writer) reach() int64 { return max(2*w.Interval, lookback) }

// Reach returns how much later than the newest sample a Filter may add a stale marker.
func (l *Log) Reach() int64 {
	reach := int64(lookback)
	for _, w := range l.all() {
		reach = max(reach, w.reach())
	}
	return reach
}

// writer returns the zero value for the IDs below firstWriter.
func (f *Filter) writer(id ID) Writer {
	if id < firstWriter {
		return Writer{}
	}
	if int(id-firstWriter) >= len(f.writers) {
		f.writers = f.log.all()
	}
	return f.writers[id-firstWriter]
}

// inOutage reports whether t lies in an outage, or at most lead before one.
func (f *Filter) inOutage(t, lead int64) bool {
	return slices.ContainsFunc(f.Outages, func(o Range) bool { return o.From-lead <= t && t < o.To })
}

// target decides about the scrapes of a target.
func (f *Filter) target(ctx context.Context, id ID) (targetDecisions, error) {
	t, found := f.targets[id]
	if found {
		return t, nil
	}
	w := f.writer(id)
	mint, maxt := f.Mint-w.reach(), f.Maxt+w.reach()
	up, localErr := ReadSeries(ctx, f.local, w.Up, mint, maxt)
	known, err := ReadSeries(ctx, f.cluster, w.Up, mint, maxt)
	var durations []own.Sample
	if err == nil && slices.ContainsFunc(known, func(x own.Sample) bool { return x.V == 0 }) {
		durations, err = ReadSeries(ctx, f.cluster, labels.NewBuilder(w.Up).Set(model.MetricNameLabel, durationMetric).Labels(), mint, maxt)
	}
	if err = errors.Join(localErr, err); err != nil {
		return t, err
	}
	local := scrapesOf(up, up) // The island's placeholders count as failures.
	cluster := scrapesOf(known, durations)
	t.decisions = decide(w, local, cluster, func(at int64) bool { return f.inOutage(at, w.Interval) }, f.Final)
	hasEnded := len(local) < len(up)
	t.allLost = len(local) > 0 && !hasEnded && !slices.ContainsFunc(t.decisions, func(d decision) bool { return !d.addsNothing() })
	if f.sharesUp(w) {
		t.sharesUp, t.allLost, t.local, t.cluster = true, false, local, cluster
	}
	f.targets[id] = t
	return t, nil
}

// KeepsAll reports whether the samples can be merged without reading them. That holds in the middle
// of an outage for the first island that is merged.
func (f *Filter) KeepsAll(ctx context.Context) (bool, error) {
	hasScrapes := false
	for n, w := range f.log.all() {
		covers := func(o Range) bool { return o.From <= f.Mint+w.Offset-w.reach() && f.Maxt+w.Offset+w.reach() < o.To }
		if !slices.ContainsFunc(f.Outages, covers) {
			return false, nil
		}
		if !w.isTarget() {
			continue
		}
		f.Step()
		t, err := f.target(ctx, firstWriter+ID(n))
		changes := func(d decision) bool { return d.at <= f.Maxt && (d.fate != kept || d.end != d.heir && d.end <= f.Maxt) }
		if err != nil || slices.ContainsFunc(t.decisions, changes) {
			return false, err
		}
		hasScrapes = hasScrapes || len(t.decisions) > 0
	}
	return hasScrapes, nil
}

// HasTargetAhead reports whether the island has a recent successful scrape of a target that the
// cluster has not scraped successfully since, such as a localhost target. Recent means near f.Maxt.
func (f *Filter) HasTargetAhead(ctx context.Context) (bool, error) {
	for _, w := range f.log.all() {
		if !w.isTarget() {
			continue
		}
		mint, maxt := f.Maxt-w.reach(), f.Maxt+w.reach()
		up, localErr := ReadSeries(ctx, f.local, w.Up, mint, maxt)
		known, err := ReadSeries(ctx, f.cluster, w.Up, mint, maxt)
		if err = errors.Join(localErr, err, ctx.Err()); err != nil {
			return false, err
		}
		if w.isAhead(scrapesOf(up, nil), scrapesOf(known, nil)) {
			return true, nil
		}
	}
	return false, nil
}

// Select returns the matching series, of which some may be empty. Their samples can be read only if
// sorted is set, and only in the order of the series.
func (f *Filter) Select(ctx context.Context, sorted bool, matchers ...*labels.Matcher) storage.SeriesSet {
	return f.selectSet(ctx, sorted, matchers)
}

func (f *Filter) selectSet(ctx context.Context, sorted bool, matchers []*labels.Matcher) *filteredSet {
	open := func(q storage.Querier, sorted bool) storage.SeriesSet {
		return q.Select(ctx, sorted, nil, slices.Clone(matchers)...)
	}
	known := seriesCursor{open: func() storage.SeriesSet { return open(f.cluster, true) }, step: f.Step}
	return &filteredSet{SeriesSet: open(f.local, sorted), ctx: ctx, filter: f, cursor: known}
}

type filteredSet struct {
	storage.SeriesSet
	ctx    context.Context
	filter *Filter
	cursor seriesCursor
	err    error

	buffers
}

// buffers holds the samples of one series.
type buffers struct{ local, known, out buffer }

func (s *filteredSet) Next() bool {
	f := s.filter
	for s.err == nil && s.SeriesSet.Next() {
		f.Step()
		h := f.log.historyOf(labels.StableHash(s.SeriesSet.At().Labels()))
		var t targetDecisions
		if len(h.earlier) == 0 && f.writer(h.current).isTarget() {
			t, s.err = f.target(s.ctx, h.current)
		}
		s.err = errors.Join(s.err, s.ctx.Err())
		if !t.allLost {
			return s.err == nil
		}
	}
	return false
}

func (s *filteredSet) At() storage.Series {
	local := s.SeriesSet.At()
	return &storage.SeriesEntry{Lset: local.Labels(), SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator {
		samples := s.load(local, s.cursor.find(local.Labels()), &s.buffers).samples
		if len(samples) > 0 {
			r := &s.filter.Selected
			r.From, r.To = min(r.From, samples[0].T), max(r.To, samples[len(samples)-1].T)
		}
		return &s.out
	}}
}

func (s *filteredSet) Err() error { return errors.Join(s.err, s.SeriesSet.Err(), s.cursor.err()) }

// load returns b.out with the samples of a local series that known lacks. known may be nil.
func (s *filteredSet) load(local, known storage.Series, b *buffers) *buffer {
	var err error
	f, ls := s.filter, local.Labels()
	h := f.withFastestSharer(f.log.historyOf(labels.StableHash(ls)))
	reach := f.writer(h.current).reach()
	mint, maxt := f.Mint-reach, f.Maxt+reach
	b.local.load(local, mint, maxt)
	b.known.load(known, mint, maxt)
	sel := selection{Filter: f, labels: ls, local: b.local.samples, known: b.known.samples, out: b.out.samples[:0]}
	if rival, isAlert := OtherAlertState(ls); isAlert {
		sel.rival, err = ReadSeries(s.ctx, f.cluster, rival, mint, maxt)
	}
	for n := 0; n < len(sel.local) && err == nil; n++ {
		x := sel.local[n]
		id := h.at(x.T)
		w := f.writer(id)
		switch {
		case x.T > f.Newest, id >= firstWriter && x.T > f.Now+maxClockSkew:
			if f.Mint <= x.T && x.T <= f.Maxt {
				f.Future++
			}
		case id == ownTimestamps:
			sel.add(x)
		case id < firstWriter:
			sel.unattributed(n)
		case w.isTarget():
			var t targetDecisions
			t, err = f.target(s.ctx, id)
			if t.sharesUp {
				sel.scrapedWithSharedUp(n, w, t)
			} else {
				sel.scraped(n, w, t.decisions)
			}
		default:
			sel.evaluated(n, w)
		}
	}
	if h.tracker != unknown && err == nil && !f.sharesUp(f.writer(h.tracker)) {
		var t targetDecisions
		t, err = f.target(s.ctx, h.tracker)
		sel.endTracked(t.decisions)
	}
	b.out = buffer{samples: sel.out, at: -1, err: errors.Join(err, b.local.err, b.known.err)}
	return &b.out
}
