// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"cmp"
	"context"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/storage/querier"
)

// maxConcurrentSearches limits the blocks that one label call searches concurrently. Each search
// holds a list of values, and repeats the work of the others until they have added their results.
const maxConcurrentSearches = 8

// LabelValues implements storage.Querier.
func (q *bucketQuerier) LabelValues(ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return q.lookUp(ctx, querier.LookUpLabelValues(ctx, name, hints, ms))
}

// LabelNames implements storage.Querier.
func (q *bucketQuerier) LabelNames(ctx context.Context, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return q.lookUp(ctx, querier.LookUpLabelNames(ctx, hints, ms))
}

func (q *bucketQuerier) lookUp(ctx context.Context, l *querier.LabelLookup) ([]string, annotations.Annotations, error) {
	searches := make(chan struct{}, maxConcurrentSearches)
	warnings, err := q.each(ctx, q.mint, q.maxt, q.partial || q.partialLabels, func(_ int, r *reader, s *querier.Source) error {
		// The block stays open until Close, but needs its pages only during the search.
		r.data.window.reset()
		defer r.data.window.reset()
		select {
		case searches <- struct{}{}:
			defer func() { <-searches }()
		case <-r.ctx.Done():
			return context.Cause(r.ctx)
		}
		return l.Search(s, q.mint, q.maxt)
	})
	found, memoryErr := l.Result()
	if err := cmp.Or(memoryErr, err); err != nil {
		return nil, nil, err
	}
	return found, warnings, nil
}
