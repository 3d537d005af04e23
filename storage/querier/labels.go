// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
)

// LabelValues implements storage.Querier. See LabelLookup.
func (q *Querier) LabelValues(ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return q.lookUp(LookUpLabelValues(ctx, name, hints, ms))
}

// LabelNames implements storage.Querier. See LabelLookup.
func (q *Querier) LabelNames(ctx context.Context, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return q.lookUp(LookUpLabelNames(ctx, hints, ms))
}

func (q *Querier) lookUp(l *LabelLookup) ([]string, annotations.Annotations, error) {
	// Start with the memtables, which are the cheapest to search. The oldest source is the most
	// expensive if the range covers only a part of it.
	for _, s := range slices.Backward(q.Sources) {
		if err := l.Search(s, q.MinTime, q.MaxTime); err != nil {
			return nil, nil, q.Note(err)
		}
	}
	found, err := l.Result()
	return found, nil, err
}

// LabelLookup collects the label names or values of the matching series that have an undeleted
// sample in a time range. With a limit it keeps the lowest strings, so the result never depends on
// the physical layout. A string that was found in one source is not looked up in the others.
//
// The lookup reserves its memory for the read in its context, and yields to other queries.
// It reads the index, and decodes a chunk only if its first and last sample are both deleted or
// outside the time range.
type LabelLookup struct {
	ctx      context.Context
	matchers []*labels.Matcher // Without those that search applies itself.
	search   func(*labelSearch) error
	result   *labelResult
}

// LookUpLabelNames starts a lookup of label names.
func LookUpLabelNames(ctx context.Context, hints *storage.LabelHints, ms []*labels.Matcher) *LabelLookup {
	return &LabelLookup{ctx: ctx, matchers: ms, search: (*labelSearch).addNames, result: newLabelResult(ctx, hints)}
}

// LookUpLabelValues starts a lookup of the values of one label.
func LookUpLabelValues(ctx context.Context, name string, hints *storage.LabelHints, ms []*labels.Matcher) *LabelLookup {
	var own, others []*labels.Matcher
	for _, m := range ms {
		if m.Name == name {
			own = append(own, m)
		} else {
			others = append(others, m)
		}
	}
	search := func(s *labelSearch) error { return s.addValues(name, own) }
	return &LabelLookup{ctx: ctx, matchers: others, search: search, result: newLabelResult(ctx, hints)}
}

// Search adds the strings that a source has in the closed range [mint, maxt]. It retains no memory
// of the source, and may be called concurrently.
func (l *LabelLookup) Search(source *Source, mint, maxt int64) error {
	if max(mint, source.MinTime) > min(maxt, source.MaxTime) {
		return nil
	}
	s := &labelSearch{indexScan: newIndexScan(l.ctx, source, mint, maxt, l.matchers), result: l.result}
	defer s.release()
	if err := context.Cause(l.ctx); err != nil {
		return err
	}
	return l.search(s)
}

// Result finishes the lookup and returns the sorted strings. It fails if any call of Search could
// not reserve its memory.
func (l *LabelLookup) Result() ([]string, error) { return l.result.finish() }
