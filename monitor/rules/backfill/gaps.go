// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"context"
	"errors"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// firstMissing returns the first time at which a dependency has a result that is not stored. If
// there is no such time, it returns noTime and the gaps in the stored results. A gap alone proves
// nothing, because a rule such as "errors > 0" usually returns nothing.
func (s *Slice) firstMissing(ctx context.Context, d dependency, within span) (at int64, gaps []span, err error) {
	within = d.input.evaluations(within)
	if within.empty() {
		return noTime, nil, nil
	}
	gaps, err = s.findGaps(ctx, d, within)
	if err != nil {
		return noTime, nil, err
	}
	// Outside the gaps, single series may be missing. No batch limits the time before the start, so
	// only its ends are searched for those.
	searched := []span{within}
	if d.beforeStart && !d.input.shared {
		head, tail := span{within.From, within.From + d.input.interval}, span{within.To - d.input.interval, within.To}
		searched = slices.Concat([]span{head}, gaps, []span{tail})
	}
	for _, part := range searched {
		at, err = s.search(ctx, &gapSearch{dependency: d, gaps: gaps}, part.intersect(within))
		if err != nil || at != noTime {
			return at, nil, err
		}
	}
	if d.input.shared { // The samples of another rule could hide a gap.
		gaps = []span{within}
	}
	return noTime, gaps, nil
}

// gapSearch is a search for the first missing result of a dependency. A result is missing if the
// expression has results but none is stored, or if one series lacks two evaluations in a row.
type gapSearch struct {
	dependency
	gaps   []span
	missed map[string]bool // The series that the previous evaluation lacked, by labels.
}

// scanCoverage calls visit with the evaluations that each stored series of a dependency covers,
// until it returns false.
func (s *Slice) scanCoverage(ctx context.Context, d dependency, evaluations span, visit func(labels.Labels, []bool) bool) error {
	r := d.input
	covered := make([]bool, (evaluations.To-evaluations.From)/r.interval+1)
	reach := max(maxPause*r.interval, s.opts.LookbackDelta.Milliseconds())
	selected := span{evaluations.From - reach, evaluations.To + r.interval}
	return s.scan(ctx, selected, append(r.selector(), d.read.matchers...), func(ls labels.Labels, it chunkenc.Iterator) bool {
		clear(covered)
		next := evaluations.From
		for typ := it.Seek(selected.From); typ != chunkenc.ValNone; typ = it.Next() {
			times := r.evaluations(s.coverage(r, storedPoint(it, typ)).intersect(span{next, evaluations.To}))
			for t := times.From; t <= times.To; t += r.interval {
				covered[(t-evaluations.From)/r.interval], next = true, t+1
			}
		}
		return visit(ls, covered)
	})
}

// findGaps returns the evaluations for which a dependency has no sample in any series.
func (s *Slice) findGaps(ctx context.Context, d dependency, evaluations span) (gaps []span, _ error) {
	r := d.input
	covered := make([]bool, (evaluations.To-evaluations.From)/r.interval+1)
	err := s.scanCoverage(ctx, d, evaluations, func(_ labels.Labels, bySeries []bool) bool {
		for i := range covered {
			covered[i] = covered[i] || bySeries[i]
		}
		return slices.Contains(covered, false)
	})
	if exceedsQueryLimit(err) && len(covered) > 1 {
		middle := evaluations.From + int64(len(covered)/2)*r.interval
		early, err := s.findGaps(ctx, d, span{evaluations.From, middle - r.interval})
		if err != nil {
			return nil, err
		}
		late, err := s.findGaps(ctx, d, span{middle, evaluations.To})
		return append(early, late...), err
	}
	for i, isCovered := range covered {
		t := evaluations.From + int64(i)*r.interval
		switch {
		case isCovered:
		case i > 0 && !covered[i-1]:
			gaps[len(gaps)-1].To = t
		default:
			gaps = append(gaps, span{t, t})
		}
	}
	return gaps, err
}

// coverage returns the evaluations of r that a stored sample stands for. Live evaluation has other
// timestamps, so it may see a series up to an interval later, or miss one that flaps.
func (s *Slice) coverage(r *rule, p point) span {
	covered := span{p.t, p.t}
	isLive := p.t%r.interval != 0
	if isLive {
		covered.From -= r.interval
	}
	switch {
	case !value.IsStaleNaN(p.f):
		covered.To += max(r.interval, s.opts.LookbackDelta.Milliseconds()) - 1
	case isLive:
		covered.To += maxPause * r.interval
	}
	return covered
}

// search evaluates a dependency, and returns the time of the first missing result, or noTime.
func (s *Slice) search(ctx context.Context, d *gapSearch, within span) (_ int64, err error) {
	r, steps := d.input, int64(1)
	for t := within.From; t <= within.To; {
		if r.needsInput {
			t, err = s.firstWithInput(ctx, r, span{t, within.To})
			if err != nil || t > within.To {
				return noTime, err
			}
		}
		steps = min(steps, maxSteps, (within.To-t)/r.interval+1)
		if r.stepwise {
			steps = 1
		}
		at, err := s.probe(ctx, d, t, steps)
		failed := errors.As(err, new(evaluationError))
		switch {
		case steps > 1 && (failed || exceedsQueryLimit(err)):
			steps /= 2
		case failed, err == nil && at == noTime:
			t += steps * r.interval
			steps *= 2
		default:
			return at, err
		}
	}
	return noTime, nil
}

// probe is like search for the evaluations of a single query.
func (s *Slice) probe(ctx context.Context, d *gapSearch, from, steps int64) (int64, error) {
	r, scratch := d.input, *s
	scratch.series = map[string]map[string]*series{}
	results, err := s.queryInto(ctx, &scratch, r, from, steps)
	returned := scratch.series[r.name]
	if err != nil || len(returned) == 0 {
		d.missed = nil
		return noTime, err
	}
	covered := map[*series][]bool{}
	err = s.scanCoverage(ctx, d.dependency, span{from, from + (steps-1)*r.interval}, func(ls labels.Labels, bySeries []bool) bool {
		x := returned[string(ls.Bytes(nil))]
		if x != nil {
			covered[x] = slices.Clone(bySeries)
		}
		return true
	})
	if err != nil {
		return noTime, err
	}
	for i, result := range results {
		if _, err := r.check(result); err != nil {
			continue
		}
		missed := map[string]bool{}
		for _, x := range result {
			isStored := covered[x.series] != nil && covered[x.series][i]
			switch {
			case isStored, x.t < x.series.cutoff, !labels.Selector(d.read.matchers).Matches(x.series.labels):
			case d.missed[x.series.key]:
				return x.t - r.interval, nil
			case slices.ContainsFunc(d.gaps, func(g span) bool { return g.From <= x.t && x.t <= g.To }):
				return x.t, nil
			default: // Live evaluation can miss a series that exists for less than an interval.
				missed[x.series.key] = true
			}
		}
		d.missed = missed
	}
	return noTime, nil
}
