// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// genSample is a randomly generated sample.
type genSample struct {
	series int
	sample storage.Sample
}

// drawSamples generates the samples of one request. As in a Batch, they are sorted and unique per
// series and timestamp.
func (w *twin) drawSamples() []genSample {
	type key struct {
		series int
		t      int64
	}
	seen := map[key]bool{}
	var out []genSample
	for range between(w, 5, 60) {
		i := between(w, 0, numSeries-1)
		if (w.now/(100*minute)+int64(i))%4 == 0 {
			continue // Leave the series idle, possibly for long enough to be dropped.
		}
		t := w.now - int64(i%5)*20*minute // Some series lag behind.
		switch between(w, 0, 7) {
		case 0:
			t -= between(w, 0, 200*minute)
		case 1:
			t = t / (5 * minute) * (5 * minute) // Likely to collide with another sample.
		case 2:
			t += between(w, 0, minute)
		}
		if k := (key{i, t}); !seen[k] {
			seen[k] = true
			out = append(out, genSample{series: i, sample: w.drawSample(i, t)})
		}
	}
	slices.SortFunc(out, func(a, b genSample) int {
		if a.series != b.series {
			return a.series - b.series
		}
		return int(a.sample.T - b.sample.T)
	})
	return out
}

func (w *twin) drawSample(series int, t int64) storage.Sample {
	x := storage.Sample{T: t}
	if w.model.settings.MinVersion >= levelStartTimestamps && (series%3 == 0 || w.chance(5)) {
		x.ST = oneOf(w, []int64{0, t - minute, w.now / (90 * minute) * 90 * minute, 1})
	}
	v := between(w, int64(0), 4)
	if between(w, 0, 19) == 0 {
		x.V = math.Float64frombits(value.StaleNaN)
		return x
	}
	kind := series % 8
	if between(w, 0, 29) == 0 {
		kind = int(v)
	}
	switch kind {
	case 3:
		x.H = tsdbutil.GenerateTestHistogram(v)
	case 4:
		x.FH = tsdbutil.GenerateTestFloatHistogram(v)
	case 5:
		x.H = tsdbutil.GenerateTestCustomBucketsHistogram(v)
	case 6:
		x.FH = tsdbutil.GenerateTestCustomBucketsFloatHistogram(v)
	case 7:
		x.H = tsdbutil.GenerateTestGaugeHistogram(v)
		if v == 2 {
			x.H = &histogram.Histogram{
				Count: 3, Sum: 1, PositiveSpans: []histogram.Span{{Offset: 5, Length: 2}},
				PositiveBuckets: []int64{2, -1},
			}
		}
	default:
		x.V = float64(v)
	}
	if v < 2 && (kind == 3 || kind == 4) { // A counter histogram with some empty buckets.
		h := &histogram.Histogram{
			Count: uint64(4 + 3*v), Sum: float64(v), Schema: 1, ZeroThreshold: 0.001,
			PositiveSpans: []histogram.Span{{Offset: -1, Length: 4}}, PositiveBuckets: []int64{1, v - 1, 1 - v, 0},
			NegativeSpans: []histogram.Span{{Offset: 1, Length: 3}}, NegativeBuckets: []int64{v, -v, 1 + v},
		}
		if kind == 3 {
			x.H = h
		} else {
			x.FH = h.ToFloat(nil)
		}
	}
	return x
}

// drawWriteOptions generates write options. It picks one of two owners, so that they take over each
// other's series.
func (w *twin) drawWriteOptions() entry.WriteOptions {
	c := entry.WriteOptions{Term: uint64(between(w, 0, 1)), Owner: fmt.Sprint("owner-", between(w, 1, 2))}
	for range between(w, 0, 2) {
		if c.Values == nil {
			c.Values = map[string][]byte{}
		}
		v := []byte(strings.Repeat("v", between(w, 0, 3)))
		if w.chance(30) {
			v = nil
		}
		c.Values[fmt.Sprint("key-", between(w, 0, 4))] = v
	}
	if w.chance(50) {
		c.Slot = entry.ScrapeSlot{Target: between(w, uint64(1), 3), By: between(w, uint64(1), 3), At: w.now, Every: twinInterval}
	}
	return c
}

// addExtras adds random exemplars and metadata to an entry.
func (w *twin) addExtras(e *entry.Append) {
	for range between(w, 0, 3) {
		x := record.RefExemplar{
			T:      w.now - between(w, int64(0), 2),
			V:      float64(between(w, 0, 2)),
			Labels: labels.FromStrings("trace", fmt.Sprint(between(w, 0, 5))),
		}
		if w.chance(5) {
			x.Labels = labels.FromStrings("trace", strings.Repeat("x", exemplar.ExemplarMaxLabelSetLength))
		}
		switch i := between(w, 0, numSeries-1); {
		case w.chance(30) && len(e.Series) > 0:
			x.Ref = refOf(uint64(i % len(e.Series)))
			e.Fresh.Exemplars = append(e.Fresh.Exemplars, x)
		// The series may have been dropped, in which case the exemplar is too.
		case w.model.ids[i] != 0:
			x.Ref = refOf(w.model.ids[i])
			e.Known.Exemplars = append(e.Known.Exemplars, x)
		}
	}
	if w.chance(10) {
		e.Metadata = append(e.Metadata, entry.Metadata{Family: fmt.Sprint("m", between(w, 0, 3)), Metadata: metadata.Metadata{
			Type: "counter", Unit: oneOf(w, []string{"", "bytes"}), Help: fmt.Sprint("help ", between(w, 0, 12)),
		}})
	}
}
