// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/deucaliondb/deucalion/storage"
)

// sink receives the decoded data. It is an *fsm.Batch in production and a recorder in tests.
// See fsm.Batch for the methods.
type sink interface {
	SeriesByKey(key []byte) bool
	SeriesByPrefix(raw []byte) int
	Symbol(text []byte)
	SeriesBySymbols(packed []byte) bool
	Series(ls labels.Labels)
	Labels() labels.Labels
	Add(x storage.Sample)
	Extra(t int64, v float64)
	Start(st, t int64, h *histogram.Histogram, fh *histogram.FloatHistogram)
	Exemplar(e exemplar.Exemplar)
	Metadata(family string, m metadata.Metadata)
}

// decoder decodes one request at a time and reuses its buffers between requests. Not safe for
// concurrent use.
type decoder struct {
	sink        sink
	acceptUpTo  int64 // latest timestamp that is accepted, in milliseconds
	rejectAfter int64 // timestamps after this are rejected permanently
	maxLabel    int   // maximum size of one series' labels, in bytes

	typeAndUnit bool // add __type__ and __unit__ labels to v2 series
	zeroSamples bool // ingest start timestamps as zero samples

	reserve func(bytes int) error // reserves memory from the in-flight limit
	credit  int                   // bytes reserved but not yet charged

	rejected        rejections
	clockSkew       bool // a timestamp was between acceptUpTo and rejectAfter
	withoutMetadata int  // number of samples without metadata

	key          []byte       // key of the current series, if it is not a slice of the body
	items        []seriesItem // samples, histograms and exemplars of the current series
	symbols      [][]byte     // symbol table of a v2 request
	series       [][]byte     // encoded TimeSeries messages of a v2 request
	refs         []uint32
	packed       []byte         // encoded form of refs, if they came in a single packed field
	seenMetadata []seenMetadata // last metadata passed to the sink, indexed by metric name symbol
	builder      labels.ScratchBuilder
}

// seriesItem is an encoded sample, histogram or exemplar of the current series. Items are buffered
// until the whole series has been read, because its labels may come last.
type seriesItem struct {
	num protowire.Number
	raw []byte
}

// reset prepares d to decode a request into s.
func (d *decoder) reset(s sink, acceptUpTo, rejectAfter int64, maxLabel int) {
	d.sink, d.acceptUpTo, d.rejectAfter, d.maxLabel = s, acceptUpTo, rejectAfter, maxLabel
	d.rejected, d.clockSkew, d.withoutMetadata = rejections{}, false, 0
}

// release drops all references into the request body, and any buffers that have grown unusually
// large.
func (d *decoder) release() {
	d.items = d.items[:cap(d.items)]
	d.key, d.refs, d.seenMetadata = recycle(d.key), recycle(d.refs), recycle(d.seenMetadata)
	d.items, d.symbols, d.series = recycle(d.items), recycle(d.symbols), recycle(d.series)
	d.builder.Reset()
	d.sink, d.credit, d.packed = nil, 0, nil
}

// recycle returns b cleared for reuse, or nil if it has grown too large to keep.
func recycle[T any](b []T) []T {
	const keep = 64 << 10
	if cap(b) > keep {
		return nil
	}
	clear(b)
	return b[:0]
}

// beginSeries makes the series with the given key the sink's current series. If the series is
// invalid, it records n rejected samples and returns false. An error means that the request is
// malformed.
func (d *decoder) beginSeries(key []byte, n int) (bool, error) {
	if len(key) > d.maxLabel {
		d.rejected.add(reasonLabels, n, labelsTooLong, nameInKey(key), d.maxLabel)
		return false, eachLabel(key, nil)
	}
	if d.sink.SeriesByKey(key) {
		return true, nil
	}
	// The labels are retained until the commit, and in version 2 they are larger than their
	// references in the request.
	if err := d.charge(len(key)); err != nil {
		return false, err
	}
	ls, err := d.labels(key)
	if err != nil {
		return false, err
	}
	if reason := validateLabels(ls); reason != "" {
		d.rejected.add(reasonLabels, n, "%s", reason)
		return false, nil
	}
	d.sink.Series(ls.WithoutEmpty())
	return true, nil
}
