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

// firstMissing returns the first time at which a dependency has results, but none is stored. If
// there is no such time, it returns noTime and the gaps in the stored results. A gap alone proves
// nothing, because a rule such as "errors > 0" usually returns nothing.
func (s *Slice) firstMissing(ctx context.Context, d dependency, within span) (at int64, gaps []span, err error) {
	within = d.input.evaluations(within)
	if within.empty() {
		return noTime, nil, nil
	}
	gaps = []span{within}
	if !d.input.shared { // Otherwise the samples of another rule could hide a gap.
		gaps, err = s.findGaps(ctx, d, within, nil)
		if err != nil {
			return noTime, nil, err
		}
	}
	for _, gap := range gaps {
		at, err = s.searchGap(ctx, d, gap)
		if err != nil || at != noTime {
			return at, nil, err
		}
	}
	return noTime, gaps, nil
}

// findGaps returns the evaluations for which a dependency has no sample. If only is not nil, it
// ignores the other series.
func (s *Slice) findGaps(ctx context.Context, d dependency, evaluations span, only map[string]*series) (gaps []span, _ error) {
	r := d.input
	covered := make([]bool, (evaluations.To-evaluations.From)/r.interval+1)
	reach := max(maxPause*r.interval, s.opts.LookbackDelta.Milliseconds())
	selected := span{evaluations.From - reach, evaluations.To + r.interval}
	err := s.scan(ctx, selected, append(r.selector(), d.read.matchers...), func(ls labels.Labels, it chunkenc.Iterator) bool {
		if only != nil && only[string(ls.Bytes(nil))] == nil {
			return true
		}
		next := evaluations.From
		for typ := it.Seek(selected.From); typ != chunkenc.ValNone; typ = it.Next() {
			times := r.evaluations(s.coverage(r, storedPoint(it, typ)).intersect(span{next, evaluations.To}))
			for t := times.From; t <= times.To; t += r.interval {
				covered[(t-evaluations.From)/r.interval], next = true, t+1
			}
		}
		return slices.Contains(covered, false)
	})
	if exceedsQueryLimit(err) && len(covered) > 1 {
		middle := evaluations.From + int64(len(covered)/2)*r.interval
		early, err := s.findGaps(ctx, d, span{evaluations.From, middle - r.interval}, only)
		if err != nil {
			return nil, err
		}
		late, err := s.findGaps(ctx, d, span{middle, evaluations.To}, only)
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

// searchGap evaluates a dependency, and returns the time of the first missing result, or noTime.
func (s *Slice) searchGap(ctx context.Context, d dependency, gap span) (_ int64, err error) {
	r, steps := d.input, int64(1)
	for t := gap.From; t <= gap.To; {
		if r.needsInput {
			t, err = s.firstWithInput(ctx, r, span{t, gap.To})
			if err != nil || t > gap.To {
				return noTime, err
			}
		}
		steps = min(steps, maxSteps, (gap.To-t)/r.interval+1)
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

// probe is like searchGap for the evaluations of a single query.
func (s *Slice) probe(ctx context.Context, d dependency, from, steps int64) (int64, error) {
	r, scratch := d.input, *s
	scratch.series = map[string]map[string]*series{}
	results, err := s.queryInto(ctx, &scratch, r, from, steps)
	returned := scratch.series[r.name]
	if err != nil || len(returned) == 0 {
		return noTime, err
	}
	gaps, err := s.findGaps(ctx, d, span{from, from + (steps-1)*r.interval}, returned)
	if err != nil {
		return noTime, err
	}
	isNeeded := func(x sample) bool {
		return x.t >= x.series.cutoff && labels.Selector(d.read.matchers).Matches(x.series.labels)
	}
	for _, gap := range gaps {
		for t := gap.From; t <= gap.To; t += r.interval {
			result := results[(t-from)/r.interval]
			if _, err := r.check(result); err == nil && slices.ContainsFunc(result, isNeeded) {
				return t, nil
			}
		}
	}
	return noTime, nil
}
