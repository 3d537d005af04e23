// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"cmp"
	"container/list"
	"errors"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/query/eval"
	"github.com/deucaliondb/deucalion/storage"
)

// CacheView is implemented by a storage.Queryable that changes the labels of the stored series.
type CacheView interface {
	// Key returns the value of CacheKey.View.
	Key() string
	// Selector returns the matchers that the storage gets for ms.
	Selector(ms []*labels.Matcher) (stored []*labels.Matcher, canMatch bool)
	// HasMerged reports whether any series became equal, which rules out caching.
	HasMerged() bool
}

// CacheKey holds everything apart from the samples that determines the value of a step.
type CacheKey struct {
	Query string
	// View identifies the labels that are added to or removed from the stored series, if any.
	View string
	// Step, Phase and SubqueryStep are in milliseconds. Phase is the start modulo Step.
	Step, Phase, SubqueryStep int64
	Lookback                  time.Duration
	StartTimestamps           bool
}

// CacheRequest is a range query. Its times are in milliseconds.
type CacheRequest struct {
	CacheKey
	Start, End int64
}

func (r CacheRequest) overlap(other CacheRequest) int64 {
	return min(r.End, other.End) - max(r.Start, other.Start)
}

// lastStep returns the time of the last step.
func (r CacheRequest) lastStep() int64 { return r.End - (r.End-r.Start)%r.Step }

// CachePart is the result of a successful evaluation of some steps.
type CachePart struct {
	// Matrix is shared with later requests, so it must never be modified or recycled.
	Matrix      promql.Matrix
	Annotations annotations.Annotations
	PeakSamples int
	// Combinable reports that the steps depend on their range only through Order.
	Combinable bool
	Order      eval.Order
}

// entry is the immutable result of a request.
type entry struct {
	CacheRequest
	CachePart
	version uint64 // The entry reflects all changes up to this version.
	bytes   int64
	element *list.Element // Guarded by Cache.mu.
	usedAt  time.Time     // The same.
}

// Sizes in memory, in bytes.
const (
	entryBytes        = 512
	cachedSeriesBytes = 96
	pointBytes        = 16
)

// Bytes returns the memory of p.
func (p CachePart) Bytes() int64 {
	n := cachedSeriesBytes * cap(p.Matrix)
	for _, s := range p.Matrix {
		n += int(s.Metric.ByteSize()) + pointBytes*(cap(s.Floats)+cap(s.Histograms))
		for _, h := range s.Histograms {
			n += h.H.Size()
		}
	}
	for text := range p.Annotations {
		n += cachedSeriesBytes + 2*len(text)
	}
	return int64(n)
}

// annotation is a warning or an info with its final text. Those of Prometheus cannot be shared,
// because formatting modifies them.
type annotation struct {
	text string
	kind error
}

func (a annotation) Error() string { return a.text }
func (a annotation) Unwrap() error { return a.kind }

// freeze prepares the annotations of p for sharing. It reports false if one is a warning of the
// storage, which means that the result may be incomplete.
func (p *CachePart) freeze(query string) bool {
	frozen := make(annotations.Annotations, len(p.Annotations))
	for key, err := range p.Annotations {
		warnings, infos := annotations.Annotations{key: err}.AsStrings(query, 0, 0)
		switch {
		case len(infos) > 0:
			frozen[key] = annotation{infos[0], annotations.PromQLInfo}
		case errors.Is(err, annotations.PromQLWarning):
			frozen[key] = annotation{warnings[0], annotations.PromQLWarning}
		default:
			return false
		}
		// These count their occurrences in the whole range.
		if errors.Is(err, annotations.HistogramQuantileForcedMonotonicityInfo) || errors.Is(err, annotations.StartTimeOverlapWarning) {
			p.Combinable = false
		}
	}
	p.Annotations = frozen
	return true
}

// piece is the part of a matrix within a time range.
type piece struct {
	storage.ChangeRange
	matrix promql.Matrix // Sorted by labels.
}

// concat joins pieces that are in order of time. It consumes them, but does not modify the matrices.
func concat(pieces []piece) promql.Matrix {
	out := promql.Matrix{}
	floats, histograms := make([][]promql.FPoint, len(pieces)), make([][]promql.HPoint, len(pieces))
	for {
		var next *promql.Series
		for _, p := range pieces {
			if len(p.matrix) > 0 && (next == nil || labels.Compare(p.matrix[0].Metric, next.Metric) < 0) {
				next = &p.matrix[0]
			}
		}
		if next == nil {
			return out
		}
		for i := range pieces {
			floats[i], histograms[i] = nil, nil
			if p := &pieces[i]; len(p.matrix) > 0 && labels.Equal(p.matrix[0].Metric, next.Metric) {
				floats[i] = within(p.matrix[0].Floats, p.ChangeRange, func(x promql.FPoint, t int64) int { return cmp.Compare(x.T, t) })
				histograms[i] = within(p.matrix[0].Histograms, p.ChangeRange, func(x promql.HPoint, t int64) int { return cmp.Compare(x.T, t) })
				p.matrix = p.matrix[1:]
			}
		}
		s := promql.Series{Metric: next.Metric, Floats: slices.Concat(floats...), Histograms: slices.Concat(histograms...)}
		if len(s.Floats)+len(s.Histograms) > 0 {
			out = append(out, s)
		}
	}
}

func within[P any](points []P, r storage.ChangeRange, compare func(P, int64) int) []P {
	from, _ := slices.BinarySearchFunc(points, r.From, compare)
	end, _ := slices.BinarySearchFunc(points, r.To+1, compare)
	return points[from:max(from, end)]
}
