// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// omittingQuerier reads local storage for a query that also needs blocks, on a node that does not
// query the bucket. A caller that would not see the warning fails where it would in a bucket outage.
type omittingQuerier struct {
	storage.Querier
	reason error
	exact  bool
	// beyondLocal reports that the query starts before the oldest local sample.
	beyondLocal bool
}

// fail aborts the read. The error counts as temporary, because another node may have a cache.
func (q omittingQuerier) fail(ctx context.Context) error {
	return readbudget.AbortIncomplete(ctx, q.reason, true)
}

func (q omittingQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	if q.exact || q.beyondLocal && seriesutil.FlagsOf(ctx).Has(seriesutil.WarningsIgnored) {
		return storage.ErrSeriesSet(q.fail(ctx))
	}
	return q.Querier.Select(ctx, sorted, hints, ms...)
}

func (q omittingQuerier) LabelValues(ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	if q.exact {
		return nil, nil, q.fail(ctx)
	}
	return q.Querier.LabelValues(ctx, name, hints, ms...)
}

func (q omittingQuerier) LabelNames(ctx context.Context, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	if q.exact {
		return nil, nil, q.fail(ctx)
	}
	return q.Querier.LabelNames(ctx, hints, ms...)
}
