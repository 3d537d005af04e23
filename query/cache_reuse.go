// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"cmp"
	"maps"
	"slices"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/storage"
)

const (
	// maxRuns limits the runs of steps that a request evaluates, because each selects its series.
	maxRuns = 8
	// The peak samples of a range are below peakMargin times the sum for parts that cover it. The
	// margin is needed because the peak includes the window of whichever step is the last.
	peakMargin = 2
)

// CachedQuery describes the evaluation of a request.
type CachedQuery struct {
	// Reads has the time range of each selector.
	Reads []storage.ChangeRange
	// HasSubquery means that the engine also evaluates the time between the steps.
	HasSubquery bool
	MaxSamples  int
	// Evaluate evaluates the steps in a range. ok is false if that fails.
	Evaluate func(storage.ChangeRange) (_ CachePart, ok bool)
	// Reserve reserves memory for the result, and reports whether it could.
	Reserve func(bytes int64) bool
}

// CacheLookup is one request's use of the cache.
type CacheLookup struct {
	CacheRequest
	cache   *Cache
	base    *entry // May be nil.
	version uint64
	runs    []storage.ChangeRange // The steps to evaluate.
	hit     bool
}

// Plan reports whether Reuse is worth calling. The request's querier must be open, so that every
// change that it sees is known.
func (l *CacheLookup) Plan(q CachedQuery) bool {
	if l.base == nil {
		return false
	}
	changed := slices.DeleteFunc(l.cache.Source.Since(l.base.version), func(r storage.ChangeRange) bool {
		return !slices.ContainsFunc(q.Reads, r.Overlaps)
	})
	if len(changed) == 0 && l.base.CacheRequest == l.CacheRequest {
		return true
	}
	if !l.base.Combinable || l.base.Order.DependsOnRange() || l.steps() < 2 || peakMargin*l.base.PeakSamples > q.MaxSamples {
		return false
	}
	l.runs = l.runsFor(q, changed)
	return l.reusedSteps() > l.steps()/4
}

func (l *CacheLookup) steps() int64 { return (l.End-l.Start)/l.Step + 1 }

func (l *CacheLookup) reusedSteps() int64 {
	n := l.steps()
	for _, r := range l.runs {
		n -= (r.To-r.From)/l.Step + 1
	}
	return n
}

// runsFor returns the steps that the base entry lacks, or that read a changed range.
func (l *CacheLookup) runsFor(q CachedQuery, changed []storage.ChangeRange) (runs []storage.ChangeRange) {
	last, margin := l.lastStep(), int64(0)
	if q.HasSubquery {
		margin = l.Step
	}
	var stale []storage.ChangeRange
	add := func(from, to int64) {
		from, to = max(from-margin, l.Start), min(to+margin, last)
		if from > to {
			return
		}
		if from += (last - from) % l.Step; from > to {
			return
		}
		// The engine treats a single step as an instant query.
		to = max(to-(to-l.Start)%l.Step, l.Start+l.Step)
		stale = append(stale, storage.ChangeRange{From: min(from, to-l.Step), To: to})
	}
	if l.Start < l.base.Start {
		add(l.Start, l.base.Start-l.Step)
	}
	// The last step also shows whether the annotations still apply.
	if next := l.base.lastStep() + l.Step; next <= last || len(l.base.Annotations) > 0 {
		add(min(next, last), last)
	}
	for _, read := range q.Reads {
		for _, r := range changed {
			if r.Overlaps(read) {
				add(max(r.From, read.From)-(read.To-l.End), min(r.To, read.To)+(l.Start-read.From))
			}
		}
	}
	slices.SortFunc(stale, func(a, b storage.ChangeRange) int { return cmp.Compare(a.From, b.From) })
	for _, r := range stale {
		if n := len(runs) - 1; n >= 0 && (r.From <= runs[n].To+l.Step || len(runs) == maxRuns) {
			runs[n].To = max(runs[n].To, r.To)
		} else {
			runs = append(runs, r)
		}
	}
	return runs
}

// Reuse returns the result after a successful Plan. It returns nil if the whole query must be
// evaluated after all. That includes every error, whose text may depend on the other steps.
func (l *CacheLookup) Reuse(q CachedQuery) *promql.Result {
	whole := l.base.CachePart
	if len(l.runs) > 0 || l.base.CacheRequest != l.CacheRequest {
		var ok bool
		if whole, ok = l.combine(q); !ok {
			return nil
		}
	}
	if len(l.runs) > 0 {
		l.keep(whole)
	}
	l.hit = true
	l.cache.hits.Inc()
	l.cache.reusedSteps.Add(float64(l.reusedSteps()))
	return &promql.Result{Value: whole.Matrix, Warnings: maps.Clone(whole.Annotations)}
}

// combine evaluates the runs, and takes the other steps from the base entry.
func (l *CacheLookup) combine(q CachedQuery) (whole CachePart, ok bool) {
	whole = l.base.CachePart
	whole.Annotations = annotations.Annotations{}
	var pieces []piece
	next, bytes := l.Start, l.base.bytes
	for _, r := range l.runs {
		p, ok := q.Evaluate(r)
		whole.Order = whole.Order.Union(p.Order)
		if !ok || !p.freeze(l.Query) || !p.Combinable || whole.Order.DependsOnRange() {
			return whole, false
		}
		for key, a := range p.Annotations {
			if other, found := whole.Annotations[key]; found && other != a {
				return whole, false // They quote different positions, and the engine would keep only one.
			}
			whole.Annotations[key] = a
		}
		pieces = append(pieces, piece{storage.ChangeRange{From: next, To: r.From - 1}, l.base.Matrix}, piece{r, p.Matrix})
		next, bytes, whole.PeakSamples = r.To+1, bytes+p.Bytes(), whole.PeakSamples+p.PeakSamples
	}
	// An annotation does not say which steps caused it, so it is certain only if it has recurred.
	for key, a := range l.base.Annotations {
		if whole.Annotations[key] != a {
			return whole, false
		}
	}
	if peakMargin*whole.PeakSamples > q.MaxSamples || !q.Reserve(bytes) {
		return whole, false
	}
	whole.Matrix = concat(append(pieces, piece{storage.ChangeRange{From: next, To: l.End}, l.base.Matrix}))
	return whole, true
}

// Fits reports whether the cache would keep a result of the given size.
func (l *CacheLookup) Fits(bytes int64) bool { return bytes <= l.cache.limit()/maxEntryDivisor }

// Store keeps the result of a whole evaluation.
func (l *CacheLookup) Store(p CachePart) {
	if p.Combinable = p.Combinable && l.steps() > 1; p.freeze(l.Query) {
		l.keep(p)
	}
}

func (l *CacheLookup) keep(p CachePart) {
	l.cache.add(&entry{CacheRequest: l.CacheRequest, CachePart: p, version: l.version, bytes: entryBytes + int64(len(l.Query)+len(l.View)) + p.Bytes()})
}
