// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"context"
	"math"
	"slices"
	"sort"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

const (
	seriesBytes = 160 // Excluding labels and points.
	pointBytes  = 24
	sampleBytes = 32
	stepBytes   = 24 // The header of a []sample.
	noTime      = math.MinInt64
)

// series holds the new samples of a series.
type series struct {
	labels labels.Labels
	key    string
	rule   *rule // The first rule that has returned the series.
	cutoff int64 // Earlier samples have expired.
	points points
}

// point implements chunks.Sample.
type point struct {
	t int64
	f float64
	h *histogram.FloatHistogram
}

func (p *point) T() int64                      { return p.t }
func (*point) ST() int64                       { return 0 }
func (p *point) F() float64                    { return p.f }
func (*point) H() *histogram.Histogram         { return nil }
func (p *point) FH() *histogram.FloatHistogram { return p.h.Copy() } // Readers reuse the result.
func (p *point) Copy() chunks.Sample           { return new(*p) }

func (p *point) Type() chunkenc.ValueType {
	if p.h != nil {
		return chunkenc.ValFloatHistogram
	}
	return chunkenc.ValFloat
}

// points is sorted by time. It implements storage.Samples.
type points []point

func (ps points) Get(i int) chunks.Sample { return &ps[i] }
func (ps points) Len() int                { return len(ps) }

// until returns the points up to and including t.
func (ps points) until(t int64) points {
	return ps[:sort.Search(len(ps), func(i int) bool { return ps[i].t > t })]
}

// since returns the points from t on.
func (ps points) since(t int64) points {
	return ps[sort.Search(len(ps), func(i int) bool { return ps[i].t >= t }):]
}

func (ps points) last() point {
	if len(ps) == 0 {
		return point{t: noTime}
	}
	return ps[len(ps)-1]
}

// Bounds returns the range [mint, maxt) of the samples to import. It is empty if there are none.
func (s *Slice) Bounds() (mint, maxt int64) {
	mint, maxt = s.Next, s.Start
	for _, metric := range s.series {
		for _, x := range metric {
			if ps := s.toImport(x); len(ps) > 0 {
				mint, maxt = min(mint, ps[0].t), max(maxt, ps.last().t+1)
			}
		}
	}
	return mint, maxt
}

// toImport omits the samples of an incomplete batch.
func (s *Slice) toImport(x *series) points { return x.points.until(s.Next - 1) }

// Querier returns the samples to import. It supports only Select.
func (s *Slice) Querier(mint, maxt int64) (storage.Querier, error) {
	return sliceQuerier{storage.NoopQuerier(), s, mint, maxt}, nil
}

type sliceQuerier struct {
	storage.Querier
	slice      *Slice
	mint, maxt int64
}

func (q sliceQuerier) Select(_ context.Context, _ bool, _ *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	list := q.slice.selectNew(ms, func(x *series) points { return q.slice.toImport(x).since(q.mint).until(q.maxt) })
	return seriesutil.NewList(list, storage.EmptySeriesSet())
}

func excludesMetric(ms []*labels.Matcher, name string) bool {
	return slices.ContainsFunc(ms, func(m *labels.Matcher) bool { return m.Name == model.MetricNameLabel && !m.Matches(name) })
}

// selectNew returns the chosen points of the matching series, sorted by labels.
func (s *Slice) selectNew(ms []*labels.Matcher, choose func(*series) points) []storage.Series {
	var list []storage.Series
	for name, metric := range s.series {
		if excludesMetric(ms, name) {
			continue
		}
		for _, x := range metric {
			if ps := choose(x); len(ps) > 0 && labels.Selector(ms).Matches(x.labels) {
				iterator := func(chunkenc.Iterator) chunkenc.Iterator { return storage.NewListSeriesIteratorWithCopy(ps) }
				list = append(list, &storage.SeriesEntry{Lset: x.labels, SampleIteratorFn: iterator})
			}
		}
	}
	slices.SortFunc(list, func(a, b storage.Series) int { return labels.Compare(a.Labels(), b.Labels()) })
	return list
}
