// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cold

import (
	"context"
	"slices"
	"sync"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/storage/view"
)

// LabelValues implements storage.Querier.
func (q *querier) LabelValues(ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return q.strings(ctx, hints, func(one *view.Querier) ([]string, annotations.Annotations, error) {
		return one.LabelValues(ctx, name, nil, ms...)
	})
}

// LabelNames implements storage.Querier.
func (q *querier) LabelNames(ctx context.Context, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return q.strings(ctx, hints, func(one *view.Querier) ([]string, annotations.Annotations, error) {
		return one.LabelNames(ctx, nil, ms...)
	})
}

func (q *querier) strings(ctx context.Context, hints *storage.LabelHints, ask func(*view.Querier) ([]string, annotations.Annotations, error)) ([]string, annotations.Annotations, error) {
	var mu sync.Mutex
	var found []string
	warnings, err := q.each(ctx, q.mint, q.maxt, q.partial || q.partialLabels, func(_ int, _ *reader, s *view.Source) error {
		some, _, err := ask(&view.Querier{Sources: []*view.Source{s}, MinTime: q.mint, MaxTime: q.maxt, Note: func(err error) error { return err }})
		mu.Lock()
		defer mu.Unlock()
		found = append(found, some...)
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	slices.Sort(found)
	found = slices.Compact(found)
	if hints != nil && hints.Limit > 0 && len(found) > hints.Limit {
		found = found[:hints.Limit]
	}
	return found, warnings, nil
}
