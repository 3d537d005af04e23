// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package thanos

// The code in extlabels*.go shows PromQL the series as Thanos sees them: with the cluster's
// external labels, which override a series' own labels, and without replica labels.
//
// Adding the labels to the result of a query instead would be wrong in general, because the
// expression may group, match or rewrite them. externalView.postpone has the exception.

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// externalView is the storage.Queryable of one PromQL query. It changes only Select, which needs hints and
// a readbudget.Read in its context.
type externalView struct {
	source   storage.Queryable
	external labels.Labels
	replica  []string
	added    []labels.Label // The external labels that are not replica labels.
	merged   atomic.Bool

	// The changes to each series. They equal added and replica, except after postpone.
	set     []labels.Label
	removed []string
}

var _ query.CacheView = (*externalView)(nil)

// newView returns a view of source with the external labels and without the replica labels.
func newView(source storage.Queryable, external labels.Labels, replica []string) *externalView {
	v := &externalView{source: source, external: external, replica: replica}
	external.Range(func(l labels.Label) {
		if l.Value != "" && !slices.Contains(replica, l.Name) {
			v.added = append(v.added, l)
		}
	})
	v.set, v.removed = v.added, slices.Clone(replica)
	return v
}

// relabel returns the labels that the view shows for a stored series.
func (v *externalView) relabel(stored labels.Labels, b *labels.Builder) labels.Labels {
	if len(v.set) == 0 && !slices.ContainsFunc(v.removed, stored.Has) {
		return stored
	}
	b.Reset(stored)
	for _, l := range v.set {
		b.Set(l.Name, l.Value)
	}
	return b.Del(v.removed...).Labels()
}

// addsLabels reports whether any external label is not a replica label.
func (v *externalView) addsLabels() bool { return len(v.added) > 0 }

// Key is equal for two views of one source only if they show the same series to the same query.
func (v *externalView) Key() string { return fmt.Sprintf("%s%q", v.external, v.replica) }

// HasMerged reports whether the view has merged any series. Their samples depend on the time range
// of the query.
func (v *externalView) HasMerged() bool { return v.merged.Load() }

// storedMatchers evaluates the matchers on external labels and returns the rest, for the storage. canMatch
// is false if no series can match.
func storedMatchers(ms []*labels.Matcher, external labels.Labels) (stored []*labels.Matcher, canMatch bool) {
	for _, m := range ms {
		switch v := external.Get(m.Name); {
		case v == "":
			stored = append(stored, m)
		case !m.Matches(v):
			return nil, false
		}
	}
	return stored, true
}

// Selector is like storedMatchers, but keeps the selector valid: one matcher must reject the empty value.
func (v *externalView) Selector(ms []*labels.Matcher) (stored []*labels.Matcher, canMatch bool) {
	stored, canMatch = storedMatchers(ms, v.external)
	if !slices.ContainsFunc(stored, func(m *labels.Matcher) bool { return !m.Matches("") }) {
		stored = append(stored, labels.MustNewMatcher(labels.MatchNotEqual, model.MetricNameLabel, ""))
	}
	return stored, canMatch
}

// Querier implements storage.Queryable.
func (v *externalView) Querier(mint, maxt int64) (storage.Querier, error) {
	q, err := v.source.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	return viewQuerier{q, v}, nil
}

type viewQuerier struct {
	storage.Querier
	view *externalView
}

// Select implements storage.Querier. The result is always sorted, like that of the storage.
func (q viewQuerier) Select(ctx context.Context, _ bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	stored, canMatch := q.view.Selector(ms)
	if !canMatch {
		return storage.EmptySeriesSet()
	}
	if len(q.view.replica) > 0 { // The election of a replica needs more than its latest sample.
		ctx = seriesutil.WithoutFlags(ctx, seriesutil.LatestOnly)
	}
	return &seriesSet{stored: q.Querier.Select(ctx, true, h, stored...), view: q.view, ctx: ctx, mint: h.Start, maxt: h.End}
}
