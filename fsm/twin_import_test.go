// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// importFiles implements ImportFiles with a single local directory.
type importFiles string

func (d importFiles) Ensure(_ context.Context, _ uint64, x entry.Import) (string, error) {
	dir := filepath.Join(string(d), x.ID)
	for _, b := range x.Blocks {
		if err := b.Check(dir, true, nil); err != nil {
			return "", err
		}
	}
	return dir, nil
}

// stepImport imports random blocks. They may overlap each other, and may contain existing samples,
// new series and samples below the cutoff.
func (w *twin) stepImport() {
	w.n++
	x := entry.Import{ID: fmt.Sprintf("%016x", w.n)}
	var blocks []map[int]map[int64]storage.Sample
	for range between(w, 1, 3) {
		block := w.drawBlock()
		p := prepare(w, w.replicas[0].f, filepath.Join(string(w.imports), x.ID), block)
		x.Blocks = append(x.Blocks, p.Files)
		blocks = append(blocks, block)
	}
	for _, r := range w.replicas {
		if w.chance(60) {
			require.NoError(w, r.f.Storage().PreloadImport(w.Context(), filepath.Join(string(w.imports), x.ID), x.Blocks))
		}
	}
	if w.chance(50) {
		switch between(w, 0, 3) {
		case 0:
			w.stepDelete()
		case 1:
			w.stepCutoff()
		default:
			w.previous = append(w.drawSamples(), w.conflicts(blocks)...)
			w.stepAppend(slices.Clone(w.previous))
		}
		for _, r := range w.replicas {
			w.disturb(r)
		}
	}
	e := entry.EncodeImport(x)
	w.model.next(w, func(m *twinModel) { m.addBlocks(blocks) })
	w.apply(e, nil, false)
	if w.chance(30) { // A retry, which must have no effect.
		w.apply(e, nil, false)
	}
	if w.chance(70) {
		w.stepAppend(w.conflicts(blocks))
	}
}

// conflicts returns samples with the same series and timestamps as some samples in the blocks.
func (w *twin) conflicts(blocks []map[int]map[int64]storage.Sample) (out []genSample) {
	for s, xs := range blocks[0] {
		for t := range xs {
			out = append(out, genSample{s, storage.Sample{T: t, V: 77}})
		}
	}
	slices.SortFunc(out, func(a, b genSample) int { return cmp.Or(a.series-b.series, cmp.Compare(a.sample.T, b.sample.T)) })
	return out[:(len(out)+1)/2]
}

func (w *twin) drawBlock() map[int]map[int64]storage.Sample {
	block := map[int]map[int64]storage.Sample{}
	end := w.now - between(w, 0, 500*minute)
	if w.chance(40) {
		end = w.now + between(w, 0, 2*minute)
	}
	old := w.chance(60)
	for _, limit := range []int64{w.model.minValidTime(), w.model.cutoff} {
		if old && limit > storage.NoTime/2 && w.chance(40) {
			end = min(end, limit-1-between(w, 0, 100*minute))
		}
	}
	span := between(w, 0, 200*minute)
	put := func(s int, t int64) {
		if block[s] == nil {
			block[s] = map[int64]storage.Sample{}
		}
		block[s][t] = w.drawSample(s, t)
	}
	for range between(w, 1, 8) {
		s := between(w, 0, numSeries-1)
		for range between(w, 1, 12) {
			put(s, end-between(w, 0, span))
		}
		there := slices.Sorted(maps.Keys(w.model.samples[s]))
		if old {
			there = slices.DeleteFunc(there, func(t int64) bool { return t > end })
		}
		for range min(len(there), between(w, 0, 6)) {
			put(s, there[between(w, 0, len(there)-1)])
		}
	}
	return block
}

// prepare writes a block and prepares it for import into dst.
func prepare(t interface {
	require.TestingT
	Context() context.Context
}, f *FSM, dst string, block map[int]map[int64]storage.Sample,
) storage.Prepared {
	src, err := os.MkdirTemp(filepath.Dir(dst), "foreign-")
	require.NoError(t, err)
	defer os.RemoveAll(src)
	m := tsdb.BlockMeta{ULID: ulid.Make(), MinTime: math.MaxInt64, MaxTime: math.MinInt64}
	var all []promstorage.Series
	samples := 0
	for s, xs := range block {
		var list []chunks.Sample
		for _, at := range slices.Sorted(maps.Keys(xs)) {
			list = append(list, chunkSample{xs[at]})
			m.MinTime, m.MaxTime = min(m.MinTime, at), max(m.MaxTime, at+1)
		}
		samples += len(list)
		all = append(all, promstorage.NewListSeries(seriesLabels(s), list))
	}
	slices.SortFunc(all, func(a, b promstorage.Series) int { return labels.Compare(a.Labels(), b.Labels()) })
	dir := filepath.Join(src, m.ULID.String())
	_, err = blocks.Write(t.Context(), dir, m, func() promstorage.SeriesSet {
		return &sliceSeriesSet{SeriesSet: promstorage.EmptySeriesSet(), left: all}
	})
	require.NoError(t, err)
	require.NoError(t, os.MkdirAll(dst, 0o777))
	p, err := f.Storage().PrepareImport(t.Context(), dir, dst, math.MaxInt64, samples%2 == 0)
	require.NoError(t, err)
	require.EqualValues(t, samples, p.Samples)
	require.NotEqual(t, m.ULID, p.ULID)
	return p
}

// sliceSeriesSet is a SeriesSet over a slice.
type sliceSeriesSet struct {
	promstorage.SeriesSet
	cur  promstorage.Series
	left []promstorage.Series
}

func (l *sliceSeriesSet) At() promstorage.Series { return l.cur }

func (l *sliceSeriesSet) Next() bool {
	if len(l.left) == 0 {
		return false
	}
	l.cur, l.left = l.left[0], l.left[1:]
	return true
}

// chunkSample implements chunks.Sample.
type chunkSample struct{ x storage.Sample }

func (l chunkSample) T() int64                      { return l.x.T }
func (l chunkSample) ST() int64                     { return l.x.ST }
func (l chunkSample) F() float64                    { return l.x.V }
func (l chunkSample) H() *histogram.Histogram       { return l.x.H }
func (l chunkSample) FH() *histogram.FloatHistogram { return l.x.FH }
func (l chunkSample) Copy() chunks.Sample           { return l }
func (l chunkSample) Type() chunkenc.ValueType {
	return [...]chunkenc.ValueType{
		seriestable.Float: chunkenc.ValFloat, seriestable.Histogram: chunkenc.ValHistogram,
		seriestable.FloatHistogram: chunkenc.ValFloatHistogram,
	}[kindOf(l.x)]
}

// addBlocks imports the samples that the model does not have yet.
func (m *twinModel) addBlocks(blocks []map[int]map[int64]storage.Sample) {
	m.events["blocks imported"]++
	if m.settings.MinVersion >= levelOwnership {
		m.lastImport = uint64(m.index)
		m.values[kv.LastImport.Name()] = binary.AppendUvarint(nil, m.lastImport)
	}
	for _, b := range blocks {
		for s, xs := range b {
			for t, x := range xs {
				m.maxT = max(m.maxT, t)
				m.importSample(s, t, valueAndStartText(x))
			}
		}
	}
	for _, b := range blocks {
		newest := int64(math.MinInt64)
		for s, xs := range b {
			last := slices.Max(slices.Collect(maps.Keys(xs)))
			newest = max(newest, last)
			if old, ok := m.lastT[s]; !ok || last > old {
				m.events["newest sample of a series imported"]++
			}
		}
		if newest < m.minValidTime() {
			m.events["old block imported"]++
		}
		m.storedTo = max(m.storedTo, newest)
	}
}

func (m *twinModel) importSample(s int, t int64, v string) {
	old, there := m.samples[s][t]
	switch {
	case there && stripStart(old) != stripStart(v):
		m.events["imported sample lost to another value"]++
	case t < m.cutoff:
		m.events["imported sample below the cutoff"]++
	case m.hasExpired(s, t):
		m.events["imported sample expired by a rule"]++
	case !there:
		if t < m.expiredTo {
			m.events["imported below a former cutoff"]++
		}
		if m.samples[s] == nil {
			m.samples[s], m.history[s] = map[int64]string{}, map[int64][]sampleVersion{}
		}
		m.samples[s][t] = v
		m.history[s][t] = append(m.history[s][t], sampleVersion{v, m.index, math.MaxInt64})
		m.imported[[2]int64{int64(s), t}] = true
	}
}
