// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package planner

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/query/admission"
	"github.com/deucaliondb/deucalion/internal/query/fastpath"
	"github.com/deucaliondb/deucalion/internal/query/stream"
	"github.com/deucaliondb/deucalion/internal/util/arena"
)

// selection holds the series of one selector of a PromQL query, and statistics about their samples.
type selection struct {
	set      storage.SeriesSet
	selector *parser.VectorSelector
	hints    storage.SelectHints
	// unused is set for the second argument of info, which the engine selects but never reads.
	unused bool

	series     []storage.Series
	labelBytes int64 // total of all series
	shared     bool  // All series implement fastpath.SharedSeries. Those of remote read do not.

	fetchDeferred atomic.Bool // see selectopts.WatchDeferredFetch
	unfetched     int         // number of series at the end whose chunks are still in object storage

	measured bool
	// The statistics are upper bounds or assumptions until measure is called.
	points         float64 // steps at which a series has a value, summed over all series
	spanned        float64 // the same, including the gaps within each series
	meanWindow     float64 // samples of a series in the range of a range selector
	maxWindow      float64
	histogramBytes float64 // per sample, averaged over floats and histograms
}

// selectedSeriesBytes is the memory of a selected series without its labels, unless the series
// reports more through the sized interface.
const selectedSeriesBytes = 200

// sized is a series that knows the bytes that it holds in addition to selectedSeriesBytes.
type sized interface{ ExtraBytes() int }

// seriesPerCheck is how many series load reads before it yields and checks for cancellation again.
const seriesPerCheck = 64

// minSampled is the number of series that may be sampled even if they have to be downloaded.
const minSampled = 4

// load reads the series and charges them to m. A storage error is left for the engine to find.
func (s *selection) load(y *yielder, m *admission.Meter) error {
	a := arena.FromContext(y.ctx)
	s.shared = true
	for n := 1; !s.unused && s.set.Next(); n++ {
		if n%seriesPerCheck == 0 {
			if err := y.yield(); err != nil {
				return err
			}
		}
		if n > minSampled && s.fetchDeferred.Load() {
			s.unfetched++
		}
		series := s.set.At()
		_, isShared := series.(fastpath.SharedSeries)
		bytes := int64(series.Labels().ByteSize())
		s.series, s.labelBytes, s.shared = arena.Append(a, s.series, series), s.labelBytes+bytes, s.shared && isShared
		if x, ok := series.(sized); ok {
			bytes += int64(x.ExtraBytes())
		}
		if err := m.Charge(selectedSeriesBytes + bytes); err != nil {
			return err
		}
	}
	s.points = math.Inf(1)
	s.maxWindow = float64(s.hints.Range / time.Second.Milliseconds()) // One sample per second.
	s.meanWindow = s.maxWindow
	return nil
}

// operandSelection returns the selection for a selector that stands for a streamed operand.
func operandSelection(v *parser.VectorSelector, o stream.Operand) *selection {
	s := &selection{
		set: storage.EmptySeriesSet(), selector: v, series: o.Series,
		measured: true, points: float64(o.Points), histogramBytes: float64(o.HistogramBytes) / float64(max(o.Points, 1)),
	}
	for _, series := range o.Series {
		s.labelBytes += int64(series.Labels().ByteSize())
	}
	return s
}

// sample calls visit for up to n series that are spread over the fetched ones, and returns their
// number. It uses the golden ratio, because a fixed stride could coincide with a pattern in the
// labels.
func (s *selection) sample(y *yielder, n int, visit func(storage.Series)) float64 {
	fetched := len(s.series) - s.unfetched
	n = min(n, fetched)
	for i := 0; i < n && y.yield() == nil; i++ {
		_, jitter := math.Modf(float64(i) * math.Phi)
		from, to := i*fetched/n, (i+1)*fetched/n
		visit(s.series[from+int(jitter*float64(to-from))])
	}
	return float64(max(n, 1))
}

// probe sets histogramBytes from the first sample of a few series.
func (s *selection) probe(y *yielder) {
	if s.measured {
		return
	}
	var it chunkenc.Iterator
	s.histogramBytes = 0
	s.sample(y, 4+len(s.series)/100, func(series storage.Series) {
		it = series.Iterator(it)
		s.histogramBytes = max(s.histogramBytes, float64(admission.SampleBytes(it, it.Next())-floatBytes))
	})
}

// measure sets the statistics by reading some of the series. It goes through the series' iterators,
// so it works for every kind of storage.
func (s *selection) measure(y *yielder, lookback time.Duration) {
	if s.measured {
		return
	}
	var (
		it                                chunkenc.Iterator
		points, spanned, samples, buckets float64
	)
	window := s.hints.Range
	if window == 0 {
		window = lookback.Milliseconds()
	} else if s.selector.Anchored || s.selector.Smoothed {
		window += lookback.Milliseconds()
	}
	s.measured, s.maxWindow = true, 0
	n := s.sample(y, min(max(len(s.series)/8, 32), 256), func(series storage.Series) {
		it = series.Iterator(it)
		p, span, histogramBytes := countPoints(it, &s.hints, window)
		points, spanned, buckets = points+p, spanned+span, buckets+p*histogramBytes
		if s.hints.Range > 0 {
			it = series.Iterator(it)
			w := countWindow(it, window)
			samples, s.maxWindow = samples+w, max(s.maxWindow, w)
		}
	})
	s.points, s.meanWindow = points/n*float64(len(s.series)), samples/n
	s.spanned, s.histogramBytes = spanned/n*float64(len(s.series)), buckets/max(points, 1)
}

// countPoints returns the number of steps that have a sample in the preceding window, the number
// from the first to the last of them, and the mean size of the histograms among those samples. Like
// the engine, it skips the samples between steps.
func countPoints(it chunkenc.Iterator, h *storage.SelectHints, window int64) (points, span, histogramBytes float64) {
	const sizeEvery = 8 // Decoding a histogram is expensive.
	step := max(h.Step, 1)
	last := max(0, h.End-h.Start-window+1) / step
	first := last
	var found, sizes float64
	// The window of step i starts at h.Start + i*step.
	for i := int64(0); i <= last; found++ {
		t := it.Seek(h.Start + i*step)
		if t == chunkenc.ValNone {
			break
		}
		offset := it.AtT() - h.Start
		from, to := max(i, (offset-window+step)/step), min(last, offset/step)
		if to >= from {
			first = min(first, from)
			points, span = points+float64(to-from+1), float64(to-first+1)
		}
		if found >= sizes*sizeEvery {
			histogramBytes, sizes = histogramBytes+float64(admission.SampleBytes(it, t)-floatBytes), sizes+1
		}
		i = max(i, to) + 1
	}
	return points, span, histogramBytes / max(sizes, 1)
}

// countWindow returns the number of samples in the window that starts with the first sample.
func countWindow(it chunkenc.Iterator, window int64) (samples float64) {
	if it.Next() == chunkenc.ValNone {
		return 0
	}
	end := it.AtT() + window
	for samples = 1; it.Next() != chunkenc.ValNone && it.AtT() < end; {
		samples++
	}
	return samples
}

// distinct returns the number of label sets that remain if only the labels in keep are kept.
func (s *selection) distinct(keep labelFilter) float64 {
	seen := map[uint64]struct{}{}
	var key []byte
	for _, series := range s.series {
		key = key[:0]
		series.Labels().Range(func(l labels.Label) {
			if keep(l.Name) {
				key = append(append(append(append(key, l.Name...), 0xff), l.Value...), 0xff)
			}
		})
		seen[xxhash.Sum64(key)] = struct{}{}
	}
	return float64(len(seen))
}
