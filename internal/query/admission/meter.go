// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admission

import (
	"context"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// Keeps is what a reader keeps in memory of the series that it selects, in bytes.
type Keeps struct {
	// Series is for each series, Label for each byte of its labels, and Sample for each of its samples; 0 if it keeps none.
	Series, Label, Sample int64
	// steps is how many points a PromQL query makes of a series, and point what each takes.
	steps, point int64
}

// What the readers of package api keep.
var (
	// Listed is for /api/v1/series: labels, and all of them as JSON.
	Listed = Keeps{Series: 256 + textSeries, Label: 2 + textLabel}
	// Exposed is for /federate, whose library wants a whole metric family at once.
	Exposed = Keeps{Series: 1024, Label: 8}
	// Sampled is for a remote read of samples: as they are, encoded and compressed.
	Sampled = Keeps{Series: 512, Label: 8, Sample: 72}
	// Stored is for the series of the Store API, which are sorted before they are sent.
	Stored = Keeps{Series: selectedSeries, Label: 2}
)

// meter charges a read for what it selects.
type meter struct {
	Keeps
	ctx       context.Context
	read      *Read
	seen      int64 // series
	due, paid int64
	points    int64 // what is made of a series
	it        chunkenc.Iterator
}

const (
	portion    = 64 << 10 // what may be due before a read pays
	lookEvery  = 100      // one in so many series tells whether they are histograms
	floatBytes = 16       // a sample: time and value
)

// add charges for a series. Its samples are counted if they are kept: that takes less than to send them.
func (m *meter) add(s storage.Labels) error {
	m.seen++
	if m.Sample > 0 || m.steps > 0 && m.seen%lookEvery == 0 {
		m.look(s)
	}
	return m.charge(m.Series + m.Label*int64(s.Labels().ByteSize()) + m.points)
}

// charge notes bytes, and pays from time to time.
func (m *meter) charge(bytes int64) error {
	m.due += bytes
	if m.due < portion+m.paid/8 {
		return nil
	}
	return m.pay()
}

// look counts the samples of a series, or sees what the points are like that a query makes of this one and the next ones.
func (m *meter) look(s storage.Labels) {
	series, ok := s.(storage.Series)
	if !ok {
		return
	}
	m.it = series.Iterator(m.it)
	t := m.it.Next()
	if m.Sample == 0 {
		m.points = m.steps * m.point * sampleBytes(m.it, t) / floatBytes
		return
	}
	for ; t != chunkenc.ValNone; t = m.it.Next() {
		m.due += m.Sample * sampleBytes(m.it, t) / floatBytes
	}
}

// sampleBytes is what the current sample takes.
func sampleBytes(it chunkenc.Iterator, t chunkenc.ValueType) int64 {
	if t != chunkenc.ValHistogram && t != chunkenc.ValFloatHistogram {
		return floatBytes
	}
	_, h := it.AtFloatHistogram(nil)
	return floatBytes + int64(h.Size())
}

// pay takes what is due.
func (m *meter) pay() error {
	if err := m.read.takePart(m.ctx, m.due); err != nil {
		return err
	}
	m.paid += m.due
	m.due = 0
	return nil
}
