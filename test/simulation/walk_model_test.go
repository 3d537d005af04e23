// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/storage"
)

const (
	// walkSeries is the number of series that the walk changes. The last two have native
	// histograms.
	walkSeries    = floatSeries + 2
	floatSeries   = 7
	counterSeries = floatSeries
	gaugeSeries   = floatSeries + 1
	// clockSeries always has the newest sample, which the cutoffs follow. It is never deleted.
	clockSeries = walkSeries

	// staleValue represents a stale marker. All other values are integers.
	staleValue = 0.5
)

// errNotHiddenYet is the only deviation from the model that may be temporary.
var errNotHiddenYet = errors.New("an expired sample is visible")

func walkLabels(series int) labels.Labels {
	if series == clockSeries {
		return labels.FromStrings("__name__", "clock", "i", strconv.Itoa(series))
	}
	return labels.FromStrings("__name__", "m", "i", strconv.Itoa(series), "k", strconv.Itoa(series%3))
}

// seriesOf is the inverse of walkLabels. It returns -1 for other labels.
func seriesOf(ls labels.Labels) int {
	return slices.IndexFunc(indexes(clockSeries+1), func(i int) bool { return labels.Equal(ls, walkLabels(i)) })
}

// point identifies a sample.
type point struct {
	series int
	t      int64
}

func (p point) String() string { return fmt.Sprintf("series %d at %s", p.series, formatTime(p.t)) }

// points holds the values of samples. A histogram is represented by the sum of its buckets.
type points map[point]float64

// sampleAt returns the sample that v represents. The bucket of a gauge histogram varies, like that
// of a rate, so a TSDB head pads it with the other buckets of its chunk.
func sampleAt(p point, v float64) storage.Sample {
	x := storage.Sample{T: p.t}
	switch {
	case v == staleValue:
		x.V = math.Float64frombits(value.StaleNaN)
	case p.series == counterSeries:
		x.H = &histogram.Histogram{Count: uint64(v), ZeroCount: uint64(v), Sum: v}
	case p.series == gaugeSeries:
		x.FH = &histogram.FloatHistogram{
			CounterResetHint: histogram.GaugeType, Count: v, Sum: v,
			PositiveSpans: []histogram.Span{{Offset: int32(v) % 7, Length: 1}}, PositiveBuckets: []float64{v},
		}
	default:
		x.V = v
	}
	return x
}

// valueAt is the inverse of sampleAt, for the current sample of an iterator.
func valueAt(it chunkenc.Iterator, kind chunkenc.ValueType) float64 {
	if kind == chunkenc.ValFloat {
		_, v := it.At()
		if value.IsStaleNaN(v) {
			return staleValue
		}
		return v
	}
	_, h := it.AtFloatHistogram(nil)
	if value.IsStaleNaN(h.Sum) {
		return staleValue
	}
	sum := h.ZeroCount
	for _, count := range h.PositiveBuckets {
		sum += count
	}
	return sum
}

// sorted returns the keys by time, and then by series.
func (ps points) sorted() []point {
	return slices.SortedFunc(maps.Keys(ps), func(a, b point) int { return cmp.Or(cmp.Compare(a.t, b.t), a.series-b.series) })
}

// walkModel predicts the samples of the cluster in TestRandomWalk.
type walkModel struct {
	// stored has the samples that the cluster has or may have, including hidden ones.
	stored points
	// doubtful marks the stored samples that the cluster may have removed, because the retention
	// allowed it. The model does not predict when that happens.
	doubtful map[point]bool
	// restorable has the samples that were removed since the last backup.
	restorable points

	newest    int64 // time of the newest sample
	lastValue float64
	settings  retentionSettings
	replaced  []replacedSettings // the settings whose undo window is open
}

func newWalkModel(settings retentionSettings) *walkModel {
	return &walkModel{stored: points{}, doubtful: map[point]bool{}, restorable: points{}, settings: settings}
}

// valueFor returns the value to write at p. It is unique, so that a deleted sample cannot pass for
// its replacement, unless the write or a later restore would then be a conflict.
func (m *walkModel) valueFor(p point) float64 {
	for _, known := range []points{m.stored, m.restorable} {
		v, found := known[p]
		if found {
			return v
		}
	}
	return m.newValue()
}

func (m *walkModel) newValue() float64 {
	m.lastValue++
	return m.lastValue
}

// add records a write, an import or a restore. The cluster need not keep a sample that has expired.
func (m *walkModel) add(added points) {
	for p, v := range added {
		if m.expired(p) {
			m.addDoubtful(p, v)
			continue
		}
		m.stored[p] = v
		delete(m.doubtful, p)
	}
}

func (m *walkModel) addDoubtful(p point, v float64) {
	_, found := m.stored[p]
	if !found {
		m.stored[p], m.doubtful[p] = v, true
	}
}

// remove removes the selected samples for good, and returns their number.
func (m *walkModel) remove(selected func(point) bool) (removed int) {
	for p, v := range m.stored {
		if selected(p) {
			m.restorable[p] = v
			delete(m.stored, p)
			delete(m.doubtful, p)
			removed++
		}
	}
	return removed
}

func (m *walkModel) expiredUnder(s retentionSettings, p point) bool {
	kept, _ := s.keeps(walkLabels(p.series))
	return p.t < m.newest-kept.Milliseconds()
}

func (m *walkModel) expired(p point) bool { return m.expiredUnder(m.settings, p) }

// isCertain reports whether the cluster must have a sample at p, even if it is hidden.
func (m *walkModel) isCertain(p point) bool {
	_, found := m.stored[p]
	return found && !m.doubtful[p]
}

// certain returns the samples that queries must return.
func (m *walkModel) certain() points {
	visible := maps.Clone(m.stored)
	maps.DeleteFunc(visible, func(p point, _ float64) bool { return m.doubtful[p] || m.expired(p) })
	return visible
}

// age marks the samples that all settings of the undo window expire.
func (m *walkModel) age() {
	m.replaced = slices.DeleteFunc(m.replaced, func(old replacedSettings) bool { return time.Since(old.at) >= undoWindow })
	for p := range m.stored {
		keeps := func(old replacedSettings) bool { return !m.expiredUnder(old.retentionSettings, p) }
		if m.expired(p) && !slices.ContainsFunc(m.replaced, keeps) {
			m.doubtful[p] = true
		}
	}
}

// changeRetention records a change whose rollout begins now.
func (m *walkModel) changeRetention(next retentionSettings) {
	m.age()
	m.replaced = append(m.replaced, replacedSettings{m.settings, time.Now()})
	m.settings = next
}

// endUndoWindow destroys the hidden samples. A bucket keeps them until it rewrites their blocks.
func (m *walkModel) endUndoWindow() {
	m.replaced = nil
	m.age()
	if m.settings.bucket == 0 {
		m.remove(m.expired)
	}
}

// learn settles the doubts about visible samples by the result of a query, so that all later
// results must agree with it. It is not valid with a bucket, whose copy of a sample appears once
// the nodes have dropped that time range.
func (m *walkModel) learn(got points) {
	m.remove(func(p point) bool {
		_, found := got[p]
		return m.doubtful[p] && !m.expired(p) && !found
	})
	m.add(got)
}

// check returns an error unless got has exactly the visible samples, apart from doubtful ones and
// those before the time from, which it may lack.
func (m *walkModel) check(got points, from int64) error {
	lost, unexpected, visible := points{}, points{}, points{}
	for p, v := range m.certain() {
		_, found := got[p]
		if !found && p.t >= from {
			lost[p] = v
		}
	}
	for p, v := range got {
		want, found := m.stored[p]
		switch {
		case !found || v != want:
			unexpected[p] = v
		case m.expired(p):
			visible[p] = v
		}
	}
	switch {
	case len(lost) > 0:
		return fmt.Errorf("samples are lost: %s", lost.summary())
	case len(unexpected) > 0:
		return fmt.Errorf("samples are deleted or have the wrong value: %s", unexpected.summary())
	case len(visible) > 0:
		return fmt.Errorf("%w: %s", errNotHiddenYet, visible.summary())
	}
	return nil
}

func (ps points) summary() string {
	all := ps.sorted()
	first, last := all[0], all[len(all)-1]
	return fmt.Sprintf("%d, from %s (value %v) to %s (value %v)", len(all), first, ps[first], last, ps[last])
}
