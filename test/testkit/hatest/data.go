// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package hatest

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/stretchr/testify/require"
)

// Series is a series with its samples in time order.
type Series struct {
	Labels  labels.Labels
	Samples []Sample
}

// Data is a list of series, sorted by labels. It implements storage.Queryable.
type Data []Series

func (d Data) sorted() Data {
	slices.SortFunc(d, func(a, b Series) int { return labels.Compare(a.Labels, b.Labels) })
	return d
}

// Between returns the samples in the closed range, without the series that have none.
func (d Data) Between(mint, maxt int64) (out Data) {
	for _, s := range d {
		s.Samples = slices.DeleteFunc(slices.Clone(s.Samples), func(x Sample) bool { return x.Time < mint || x.Time > maxt })
		if len(s.Samples) > 0 {
			out = append(out, s)
		}
	}
	return out
}

// Matching returns the series that match.
func (d Data) Matching(ms ...*labels.Matcher) Data {
	return slices.DeleteFunc(slices.Clone(d), func(s Series) bool {
		return slices.ContainsFunc(ms, func(m *labels.Matcher) bool { return !m.Matches(s.Labels.Get(m.Name)) })
	})
}

// List returns the series in the form that Prometheus uses.
func (d Data) List() (out []storage.Series) {
	for _, s := range d {
		samples := make([]chunks.Sample, len(s.Samples))
		for i, x := range s.Samples {
			samples[i] = x
		}
		out = append(out, storage.NewListSeries(s.Labels, samples))
	}
	return out
}

// Set returns the series as a series set.
func (d Data) Set() storage.SeriesSet { return &listSet{rest: d.List()} }

// Querier implements storage.Queryable. Only Select and Close may be called.
func (d Data) Querier(mint, maxt int64) (storage.Querier, error) {
	return &storage.MockQuerier{SelectMockFunction: func(_ bool, _ *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
		return d.Matching(ms...).Between(mint, maxt).Set()
	}}, nil
}

// Lines returns one line for each sample, which unlike the samples can be compared despite NaN.
func (d Data) Lines() (out []string) {
	for _, s := range d {
		name := s.Labels.String()
		for _, x := range s.Samples {
			switch {
			case x.Histogram != nil:
				out = append(out, fmt.Sprint(name, " ", x.Time, " count ", x.Histogram.Count))
			case value.IsStaleNaN(x.Value):
				out = append(out, fmt.Sprint(name, " ", x.Time, " stale"))
			default:
				out = append(out, fmt.Sprint(name, " ", x.Time, " ", x.Value))
			}
		}
	}
	return out
}

// Read returns the matching samples of q in a closed range, or all samples without matchers.
func Read(t testing.TB, q storage.Queryable, mint, maxt int64, ms ...*labels.Matcher) (d Data) {
	t.Helper()
	if len(ms) == 0 {
		ms = append(ms, labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+"))
	}
	querier, err := q.Querier(mint, maxt)
	require.NoError(t, err)
	defer func() { require.NoError(t, querier.Close()) }()
	set := querier.Select(context.Background(), true, nil, ms...)
	for set.Next() {
		s, it := Series{Labels: set.At().Labels().Copy()}, set.At().Iterator(nil)
		for vt := it.Next(); vt != chunkenc.ValNone; vt = it.Next() {
			x := Sample{Time: it.AtT()}
			if vt == chunkenc.ValFloat {
				_, x.Value = it.At()
			} else if _, x.Histogram = it.AtFloatHistogram(nil); value.IsStaleNaN(x.Histogram.Sum) {
				x.Value, x.Histogram = Stale, nil
			}
			s.Samples = append(s.Samples, x)
		}
		if require.NoError(t, it.Err()); len(s.Samples) > 0 {
			d = append(d, s)
		}
	}
	require.NoError(t, set.Err())
	return d
}

type listSet struct {
	current storage.Series
	rest    []storage.Series
}

func (s *listSet) Next() bool {
	if len(s.rest) == 0 {
		return false
	}
	s.current, s.rest = s.rest[0], s.rest[1:]
	return true
}

func (s *listSet) At() storage.Series              { return s.current }
func (*listSet) Err() error                        { return nil }
func (*listSet) Warnings() annotations.Annotations { return nil }
