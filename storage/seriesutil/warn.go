// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriesutil

// This file adds warnings to the results of a querier.

import (
	"context"
	"errors"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
)

// WarnQuerier returns q with the given warnings on every result. It returns q itself if there are
// none.
func WarnQuerier(q storage.Querier, texts []string) storage.Querier {
	if len(texts) == 0 {
		return q
	}
	var warnings annotations.Annotations
	for _, text := range texts {
		warnings.Add(errors.New(text))
	}
	return warnQuerier{q, warnings}
}

// warnQuerier adds warnings to every result.
type warnQuerier struct {
	storage.Querier
	warnings annotations.Annotations
}

func (q warnQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	return warnSet{q.Querier.Select(ctx, sorted, hints, ms...), q.warnings}
}

func (q warnQuerier) LabelValues(ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	values, warnings, err := q.Querier.LabelValues(ctx, name, hints, ms...)
	return values, warnings.Merge(q.warnings), err
}

func (q warnQuerier) LabelNames(ctx context.Context, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	names, warnings, err := q.Querier.LabelNames(ctx, hints, ms...)
	return names, warnings.Merge(q.warnings), err
}

// WarnSet returns set with additional warnings.
func WarnSet(set storage.SeriesSet, warnings annotations.Annotations) storage.SeriesSet {
	return warnSet{set, warnings}
}

type warnSet struct {
	storage.SeriesSet
	warnings annotations.Annotations
}

func (s warnSet) Warnings() (all annotations.Annotations) {
	all.Merge(s.SeriesSet.Warnings())
	return all.Merge(s.warnings)
}
