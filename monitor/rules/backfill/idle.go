// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// idleCheckSteps is the number of evaluations between two unsuccessful searches for a time without
// input. A filter can return nothing for a long time although it has input.
const idleCheckSteps = 32

// needsInput reports whether e certainly returns nothing if none of its selectors finds a sample.
func needsInput(e parser.Expr) bool {
	if !hasSeries(e) {
		return false
	}
	switch e := e.(type) {
	case *parser.VectorSelector:
		return true
	case *parser.Call:
		if strings.HasPrefix(e.Func.Name, "absent") || !slices.ContainsFunc(e.Args, hasSeries) {
			return false
		}
	}
	for child := range parser.ChildrenIter(e) {
		operand := child.(parser.Expr)
		if hasSeries(operand) && !needsInput(operand) {
			return false
		}
	}
	return true
}

func hasSeries(e parser.Expr) bool {
	return e.Type() == parser.ValueTypeVector || e.Type() == parser.ValueTypeMatrix
}

// findIdle looks for evaluations that need no query. The last result of r must have been empty.
func (s *Slice) findIdle(ctx context.Context, r *ruleState) (err error) {
	if !r.skipsIdle || r.next < r.idleCheckAt || r.next >= r.end {
		return nil
	}
	r.idleUntil, err = s.firstWithInput(ctx, r.rule, span{r.next, r.end - 1})
	r.idleCheckAt = r.idleUntil + idleCheckSteps*r.interval
	return err
}

// firstWithInput returns the first of the evaluations in which a selector of r may find a sample,
// or the next evaluation after them. It searches in growing ranges, because a long range is only
// cheap to select if it is empty.
func (s *Slice) firstWithInput(ctx context.Context, r *rule, evaluations span) (int64, error) {
	from := evaluations.From
	for length := r.interval; from <= evaluations.To; length = min(length*batchGrowth, window) {
		part := r.evaluations(span{from, min(from+length-1, evaluations.To)})
		first := part.To + r.interval
		for _, rd := range r.reads {
			idle, err := s.timeWithoutInput(ctx, rd, part)
			if exceedsQueryLimit(err) {
				return from, nil
			}
			if err != nil || idle == 0 {
				return from, err
			}
			first = min(first, roundUp(from+idle, r.interval))
		}
		if first <= part.To {
			return first, nil
		}
		from = first
	}
	return from, nil
}

// timeWithoutInput returns how long after the first of the evaluations rd finds no sample.
func (s *Slice) timeWithoutInput(ctx context.Context, rd *read, evaluations span) (int64, error) {
	all := rd.window(evaluations, s.opts.LookbackDelta)
	first := rd.window(span{evaluations.From, evaluations.From}, s.opts.LookbackDelta)
	idle := evaluations.To + 1 - evaluations.From
	err := s.scan(ctx, all, rd.matchers, func(_ labels.Labels, it chunkenc.Iterator) bool {
		if it.Seek(all.From) != chunkenc.ValNone {
			idle = min(idle, max(it.AtT()-first.To, 0))
		}
		return idle > 0
	})
	return idle, err
}

// scan calls visit for the matching series that rules can query, until it returns false.
func (s *Slice) scan(ctx context.Context, within span, ms []*labels.Matcher, visit func(labels.Labels, chunkenc.Iterator) bool) error {
	ctx, admitted := s.opts.Budget.Begin(ctx, Path, formatSelector(ms))
	defer admitted.End()
	q, err := ruleView{slice: s, rule: &rule{}}.Querier(within.From, within.To)
	if err != nil {
		return err
	}
	defer q.Close()
	var it chunkenc.Iterator
	set := q.Select(ctx, true, &storage.SelectHints{Start: within.From, End: within.To}, slices.Clone(ms)...)
	for more := true; more && err == nil && set.Next(); {
		x := set.At()
		it = x.Iterator(it)
		more = visit(x.Labels(), truncated{it, within.To})
		err = errors.Join(it.Err(), ctx.Err())
	}
	return cmp.Or(admitted.Err(), ctx.Err(), err, set.Err(), classify(&promql.Result{Warnings: set.Warnings()}))
}
