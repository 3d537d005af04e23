// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// maxSteps limits the evaluations in one query. After a time without input, a batch is long, and a
// single query for it could take all of the node's memory for queries.
const maxSteps = 256

// maxPause is the number of intervals for which a live stale marker is considered by pausedSeries. It
// limits the stored samples that a batch loads. Where the rule ran live, a series that is new, or
// was absent for longer, can therefore start one sample earlier after a backfill.
const maxPause = 10

// ruleState is the progress of a rule within a slice.
type ruleState struct {
	*rule
	report    RuleReport
	next, end int64 // The rest of the batch is [next, end).
	steps     int64 // The number of evaluations to attempt in the next query.
	// stored has the stored samples in and shortly before the batch, by labels.
	stored map[string]storedSeries
	// previous has the series of the last successful evaluation. It is nil before the first batch.
	previous map[*series]bool
	ended    []*series // The series that the last successful evaluation has marked stale.
	// The evaluations before idleUntil need no query. findIdle does nothing before idleCheckAt.
	idleUntil, idleCheckAt int64
	noInputUntil           int64 // Caches the result of hasInput.

	history historyCheck
	damage  *damage
	written *written
	// replayed caches the results of replay for the evaluations from replayedFrom on.
	replayed     [][]sample
	replayedFrom int64
}

type storedSeries struct {
	labels labels.Labels
	points points // The values are digests.
	shared bool   // Another known rule may record the series.
}

// settled returns the time from which the input or the live results of r may still be in flight.
func (s *Slice) settled(r *rule) int64 { return s.opts.Now.UnixMilli() - r.offset - s.delay }

// beginBatch prepares r for the evaluations in [s.Next, to).
func (s *Slice) beginBatch(ctx context.Context, r *ruleState, to int64) error {
	r.next, r.end, r.steps, r.stored = roundUp(s.Next, r.interval), min(to, s.settled(r.rule)), maxSteps, map[string]storedSeries{}
	r.idleCheckAt = r.next
	if r.next >= r.end {
		return nil
	}
	// A stale marker has no effect on older samples.
	oldest := r.next - max(r.interval, s.opts.LookbackDelta.Milliseconds())
	if err := s.loadStored(ctx, r, min(oldest, r.next-maxPause*r.interval)); err != nil || r.previous != nil {
		return err
	}
	// Repeat the last evaluation of the previous slice. The stored samples cannot replace it, because
	// another rule may record the same metric.
	r.previous = map[*series]bool{}
	for t := r.next - r.interval; t >= oldest && len(r.stored) > 0; t -= r.interval {
		results, err := s.query(ctx, r.rule, t, 1)
		if errors.As(err, new(evaluationError)) {
			continue
		}
		if err != nil {
			return err
		}
		if returned, err := r.check(results[0]); err == nil {
			r.previous = returned
			break
		}
	}
	return nil
}

func (s *Slice) loadStored(ctx context.Context, r *ruleState, from int64) error {
	ctx, read := s.opts.Budget.Begin(ctx, Path, r.name)
	defer read.End()
	q, err := s.opts.Stored.Querier(from, r.end-1)
	if err != nil {
		return err
	}
	defer q.Close()
	var it chunkenc.Iterator
	selector := r.selector()
	if r.namesakes[0] == r.rule { // One rule of each metric looks for series with obsolete labels.
		selector = equalMatchers(labels.FromStrings(model.MetricNameLabel, r.name))
	}
	set := q.Select(ctx, false, &storage.SelectHints{Start: from, End: r.end - 1}, selector...)
	for set.Next() {
		ls := set.At().Labels().Copy()
		shared := slices.ContainsFunc(r.namesakes, func(other *rule) bool { return other != r.rule && other.mayRecord(ls) })
		var stored points
		it = set.At().Iterator(it)
		if !shared || r.mayRecord(ls) {
			for typ := it.Seek(from); typ != chunkenc.ValNone && it.AtT() < r.end; typ = it.Next() {
				stored = append(stored, storedPoint(it, typ))
			}
		}
		key := string(ls.Bytes(nil))
		r.stored[key] = storedSeries{ls, stored, shared}
		s.storedBytes += int64(2*len(key) + pointBytes*(3+cap(stored)))
		if err := errors.Join(it.Err(), s.reserve(0)); err != nil {
			return err
		}
	}
	return set.Err()
}

// advance runs the next query of r. It halves a range that fails, until the range fits in memory or
// is the single evaluation that fails.
func (s *Slice) advance(ctx context.Context, r *ruleState) error {
	if r.next < r.idleUntil {
		return s.finishStep(ctx, r, nil)
	}
	steps := min(r.steps, maxSteps, (r.end-1-r.next)/r.interval+1)
	if r.stepwise {
		steps = 1
	}
	results, err := s.query(ctx, r.rule, r.next, steps)
	failed := errors.As(err, new(evaluationError))
	switch {
	case err == nil:
		for _, result := range results {
			if err := s.finishStep(ctx, r, result); err != nil {
				return err
			}
		}
		r.steps = steps + 1 + steps/4
		if len(results[steps-1]) == 0 {
			return s.findIdle(ctx, r)
		}
	case steps > 1 && (failed || exceedsQueryLimit(err)):
		r.steps = steps / 2
	case failed:
		r.fail(err)
		s.skipComparison(r)
		r.next += r.interval
	default:
		return err
	}
	return nil
}

// finishStep processes the result of the evaluation at r.next, and moves on to the next one.
func (s *Slice) finishStep(ctx context.Context, r *ruleState, result []sample) error {
	paused, err := s.pausedSeries(ctx, r, result)
	if err != nil {
		return err
	}
	if err := s.record(r, result, paused); err != nil {
		r.fail(err)
		s.skipComparison(r)
	} else if err := s.compare(ctx, r, result); err != nil {
		return err
	}
	r.next += r.interval
	return nil
}

func (r *ruleState) fail(err error) {
	r.report.Failed++
	if r.report.Error == "" {
		r.report.Error = fmt.Sprintf("%s: %.1000s", timeutil.FormatMillis(r.next), err)
	}
}

// check returns the series of a result, or the error with which Prometheus would discard it.
func (r *rule) check(result []sample) (map[*series]bool, error) {
	returned := make(map[*series]bool, len(result))
	for _, x := range result {
		returned[x.series] = true
	}
	if len(returned) < len(result) {
		return nil, rules.ErrDuplicateRecordingLabelSet
	}
	if r.limit > 0 && len(result) > r.limit {
		return nil, fmt.Errorf("exceeded limit of %d with %d series", r.limit, len(result))
	}
	return returned, nil
}

// pausedSeries returns the series of a result that live evaluation has marked stale, and that were
// still absent at its last timestamp before r.next. They flap, and lack no sample. Only a query can
// tell that from the gap after the removal of a rule, which also begins with a stale marker.
func (s *Slice) pausedSeries(ctx context.Context, r *ruleState, result []sample) (map[*series]bool, error) {
	var paused map[*series]bool
	var liveAt int64
	for _, x := range result {
		last := r.latest(x.series)
		liveMarker := value.IsStaleNaN(last.f) && last.t%r.interval != 0
		age := r.next - last.t
		if !liveMarker || age < r.interval || age > maxPause*r.interval {
			continue
		}
		if paused == nil {
			paused = map[*series]bool{}
		}
		paused[x.series], liveAt = true, max(liveAt, r.next-age%r.interval)
	}
	if paused == nil {
		return nil, nil
	}
	live, err := s.query(ctx, r.rule, liveAt, 1)
	if errors.As(err, new(evaluationError)) {
		return paused, nil
	}
	if err != nil {
		return nil, err
	}
	for _, x := range live[0] {
		delete(paused, x.series)
	}
	return paused, nil
}

// record adds the result of the evaluation at r.next, like rules.Group.Eval. It returns the error
// with which that evaluation would have failed.
func (s *Slice) record(r *ruleState, result []sample, paused map[*series]bool) error {
	returned, err := r.check(result)
	if err != nil {
		return err
	}
	t, before := r.next, r.report
	var invalid error
	for _, x := range result {
		switch {
		case x.h != nil && x.h.Validate() != nil:
			invalid = x.h.Validate()
			delete(returned, x.series)
		case r.latest(x.series).t > t-r.interval, paused[x.series]: // Live evaluation has other timestamps.
			r.report.Existing++
		case t < x.series.cutoff:
			r.report.Expired++
		default:
			r.report.Written++
			s.add(x.series, x.point)
		}
	}
	r.written.update(t, r.report.Written > before.Written, r.report.Existing > before.Existing)
	r.ended = nil
	for ended := range r.previous {
		if returned[ended] {
			continue
		}
		last := r.latest(ended)
		backfilled := last.t != noTime && last.t%r.interval == 0 // Live evaluation ends its own series.
		if backfilled && last.t < t && !value.IsStaleNaN(last.f) {
			s.add(ended, point{t: t, f: math.Float64frombits(value.StaleNaN)})
			r.ended = append(r.ended, ended)
		}
	}
	r.previous = returned
	return invalid
}

// latest returns the newest stored or new sample of a series up to r.next.
func (r *ruleState) latest(of *series) point {
	stored, added := r.stored[of.key].points.until(r.next).last(), of.points.until(r.next).last()
	if added.t > stored.t {
		return added
	}
	return stored
}

// add inserts a sample. It is out of order only if several rules record the series.
func (s *Slice) add(to *series, p point) {
	to.points = slices.Insert(to.points, len(to.points.until(p.t)), p)
	s.bytes += pointBytes
	if p.h != nil {
		s.bytes += int64(p.h.Size())
	}
}
