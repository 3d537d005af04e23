// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"context"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// tolerance is the relative difference that the order of floating-point additions may cause.
const tolerance = 1e-10

// comparison sorts the series that have a sample in the interval which ends at an evaluation.
type comparison struct {
	right     []labels.Labels // A repeated backfill would write the same sample.
	differing []labels.Labels
	derived   []labels.Labels // The sample was computed from input that needs repair.
	surplus   []labels.Labels // No known rule returns the series.
	foreign   []labels.Labels // Live results and other samples that a backfill cannot restore.
	dense     bool            // A differing sample follows another one within the interval.
}

// compare compares the stored samples with the result of the evaluation at r.next, after it has
// been recorded, and adds the differences to the repair.
func (s *Slice) compare(ctx context.Context, r *ruleState, result []sample) error {
	suspect, undecided := s.readsDamage(r)
	if len(r.stored) == 0 && !suspect {
		return nil
	}
	c := r.sortSeries(result, suspect)
	mayLackInput := len(r.reads) > 0 && (len(result) == 0 || !r.needsInput)
	hasMismatch := len(c.differing)+len(c.surplus) > 0
	if hasMismatch && mayLackInput && !suspect {
		hasInput, err := s.hasInput(ctx, r)
		if err != nil {
			return err
		}
		if !hasInput { // The stored samples may be all that is left of deleted or expired input.
			r.damage.seal()
			return nil
		}
	}
	if err := s.prove(ctx, r, &c); err != nil {
		return err
	}
	r.damage.ReadsUndecided = r.damage.ReadsUndecided || undecided
	r.damage.Dense = r.damage.Dense || c.dense
	r.report.Differing += int64(len(c.differing))
	wrong := slices.Concat(c.differing, c.derived)
	if len(wrong) > 0 || suspect {
		r.damage.include(r.next)
	}
	s.extend(&r.damage.Wrong, r, wrong, slices.Concat(c.foreign, c.surplus))
	hasSurplus := len(c.surplus)+len(r.damage.Surplus.List) > 0
	if hasSurplus {
		s.extend(&r.damage.Surplus, r, c.surplus, slices.Concat(c.foreign, c.right, wrong))
	}
	return nil
}

// skipComparison keeps the stored samples at an evaluation that has failed.
func (s *Slice) skipComparison(r *ruleState) {
	r.damage.seal()
	suspect, _ := s.readsDamage(r)
	if suspect {
		r.damage.include(r.next)
	}
}

// hasInput reports whether the evaluation at r.next may have selected a sample.
func (s *Slice) hasInput(ctx context.Context, r *ruleState) (_ bool, err error) {
	if r.next >= r.noInputUntil {
		r.noInputUntil, err = s.firstWithInput(ctx, r.rule, span{r.next, r.end - 1})
	}
	return r.next >= r.noInputUntil, err
}

// readsDamage reports whether the evaluation at r.next may select samples that need repair. Its
// result then needs repair too, even if it equals the stored one. If the operator has to decide
// about those samples, undecided is set.
func (s *Slice) readsDamage(r *ruleState) (suspect, undecided bool) {
	for _, rd := range r.reads {
		overlaps := func(times span) bool {
			return !rd.window(span{r.next, r.next}, s.opts.LookbackDelta).intersect(times).empty()
		}
		selects := func(d deletion) bool { return mayMatch(labels.FromMap(d.Labels), rd.matchers) && overlaps(d.span) }
		for _, input := range rd.inputs {
			if input.outside {
				continue
			}
			d := s.states[input].damage
			if slices.ContainsFunc(d.Surplus.List, selects) {
				return true, true
			}
			if d.Times != nil && overlaps(*d.Times) {
				suspect = true
				undecided = undecided || d.needsDecision()
			}
		}
	}
	return suspect, undecided
}

func (r *ruleState) sortSeries(result []sample, suspect bool) (c comparison) {
	t := r.next
	hasSampleNow := func(s *series) bool { return r.latest(s).t == t }
	returned := make(map[string]bool, len(result))
	for _, x := range result {
		if x.series.rule != r.rule { // If two rules record a series, the first one wins.
			continue
		}
		returned[x.series.key] = true
		stored := r.stored[x.series.key].points.until(t).last()
		// The earlier sample would keep a backfill from writing this one again.
		dense := r.stored[x.series.key].points.until(t-1).last().t > t-r.interval
		differs := stored.t == t && !sameValue(stored.f, x.digest())
		switch {
		case differs:
			c.differing = append(c.differing, x.series.labels)
			c.dense = c.dense || dense
		case dense, !hasSampleNow(x.series):
		case suspect:
			c.derived = append(c.derived, x.series.labels)
		default:
			c.right = append(c.right, x.series.labels)
		}
	}
	followsDamage := r.damage.Times != nil && r.damage.Times.To == t-r.interval
	isKnownSurplus := func(ls labels.Labels) bool { return r.damage.Surplus.find(ls) >= 0 }
	for key, stored := range r.stored {
		recent := stored.points.since(t - r.interval + 1).until(t)
		mayBeFromOtherRule := stored.shared && !returned[key]
		betweenEvaluations := len(recent) > 0 && recent[0].t < t
		switch {
		case mayBeFromOtherRule, betweenEvaluations:
			c.foreign = append(c.foreign, stored.labels)
		case len(recent) == 0, returned[key]:
		case value.IsStaleNaN(recent[0].f) && !isKnownSurplus(stored.labels):
			mayEndDeletedSeries := (suspect || followsDamage) && r.mayRecord(stored.labels)
			if mayEndDeletedSeries {
				c.derived = append(c.derived, stored.labels)
			}
		default:
			c.surplus = append(c.surplus, stored.labels)
		}
	}
	if suspect {
		for _, x := range r.ended {
			c.derived = append(c.derived, x.labels)
		}
	}
	return c
}

func sameValue(a, b float64) bool {
	if math.IsNaN(a) && math.IsNaN(b) {
		return value.IsStaleNaN(a) == value.IsStaleNaN(b)
	}
	if math.IsInf(a, 0) || math.IsInf(b, 0) {
		return a == b
	}
	return math.Abs(a-b) <= tolerance*math.Abs(a)
}

// storedPoint returns the current sample of an iterator, with its digest as the value.
func storedPoint(it chunkenc.Iterator, typ chunkenc.ValueType) (p point) {
	if typ == chunkenc.ValFloat {
		p.t, p.f = it.At()
	} else {
		p.t, p.h = it.AtFloatHistogram(nil)
	}
	return point{t: p.t, f: p.digest()}
}

// digest returns the value of a float or a stale marker. It reduces a histogram to a weighted sum,
// which takes no more memory than a float and, unlike a hash, tolerates rounding errors.
func (p *point) digest() float64 {
	if p.h == nil {
		return p.f
	}
	if value.IsStaleNaN(p.h.Sum) {
		return p.h.Sum
	}
	sum := p.h.Count
	if !math.IsNaN(p.h.Sum) && !math.IsInf(p.h.Sum, 0) {
		sum += math.Asinh(p.h.Sum) * p.h.Count // A large sum must not drown out the buckets.
	}
	for it := p.h.AllBucketIterator(); it.Next(); {
		sum += weightedCount(it.At())
	}
	return sum
}

func weightedCount(b histogram.Bucket[float64]) float64 {
	const prime = 1009
	return b.Count * float64(math.Float64bits(b.Upper)%prime) / prime
}
