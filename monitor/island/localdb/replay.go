// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/prometheus/prometheus/tsdb/wlog"

	own "github.com/deucaliondb/deucalion/storage"
)

// replayer reads the log into one table. It writes nothing, so it also works on a full disk.
type replayer struct {
	db      *DB
	table   *table
	floor   int64 // Older samples are skipped. See migrate.go.
	decoder record.Decoder
	series  map[chunks.HeadSeriesRef]loggedSeries
	lastRef chunks.HeadSeriesRef
	commit  orderedCommit
	records logRecords // Reused buffers.
}

type loggedSeries struct {
	labels labels.Labels
	ref    storage.SeriesRef // 0 until the first sample.
}

// replay returns a table with the samples of the log, from floor on.
func (db *DB) replay(floor int64) (*table, error) {
	r := &replayer{
		db: db, table: db.newTable(), floor: floor,
		decoder: record.NewDecoder(nil, db.opts.Logger), series: map[chunks.HeadSeriesRef]loggedSeries{},
	}
	r.table.lastDelete = 0
	first, last, err := wlog.Segments(db.logDir())
	if errors.Is(err, os.ErrNotExist) {
		return r.table, nil
	}
	if err != nil {
		return nil, err
	}
	checkpoint, covered, err := wlog.LastCheckpoint(db.logDir())
	if err == nil {
		first, err = max(first, covered+1), r.readCheckpoint(checkpoint)
	} else if errors.Is(err, record.ErrNotFound) {
		err = nil
	}
	first = max(first, 0)
	for n := first; n <= last && err == nil; n++ {
		err = r.readSegment(wlog.SegmentName(db.logDir(), n))
	}
	r.table.log = &logRange{dir: db.logDir(), firstSegment: first, syncedSegment: -1}
	r.table.measure()
	db.writing.Lock()
	defer db.writing.Unlock()
	db.lastRef = r.lastRef
	return r.table, err
}

func (r *replayer) readSegment(name string) error {
	segment, err := wlog.OpenReadSegment(name)
	if err != nil {
		return err
	}
	return r.read(name, wlog.NewSegmentBufReader(segment))
}

// read applies the records of a segment up to the first corrupt one, and closes it. A later process may
// have continued the log after a torn write, so the later segments still count.
func (r *replayer) read(name string, segment io.ReadCloser) error {
	defer segment.Close()
	reader := wlog.NewReader(segment)
	for reader.Next() {
		if err := r.apply(reader.Record()); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	r.db.opts.Failed("A segment of the log of island mode is truncated or corrupt; its remaining samples are lost", reader.Err())
	return nil
}

func (r *replayer) apply(b []byte) (err error) {
	if len(b) > 0 && b[0] == writersRecord {
		offset, size := binary.Uvarint(b[1:])
		r.db.Writers.Restore(int64(offset), b[1+max(size, 0):])
		return nil
	}
	c, buf := &r.commit, &r.records
	c.begin(r.table)
	switch r.decoder.Type(b) {
	case record.Series:
		buf.series, err = r.decoder.Series(b, buf.series[:0])
		for _, s := range buf.series {
			r.define(s)
		}
	case record.Samples, record.SamplesV2:
		buf.floats, err = r.decoder.Samples(b, buf.floats[:0])
		for _, x := range buf.floats {
			r.add(c, x.Ref, own.Sample{ST: x.ST, T: x.T, V: x.V})
		}
	case record.HistogramSamples, record.CustomBucketsHistogramSamples, record.HistogramSamplesV2:
		buf.histograms, err = r.decoder.HistogramSamples(b, buf.histograms[:0])
		for _, x := range buf.histograms {
			r.add(c, x.Ref, own.Sample{ST: x.ST, T: x.T, H: x.H})
		}
	case record.FloatHistogramSamples, record.CustomBucketsFloatHistogramSamples, record.FloatHistogramSamplesV2:
		buf.floatHistograms, err = r.decoder.FloatHistogramSamples(b, buf.floatHistograms[:0])
		for _, x := range buf.floatHistograms {
			r.add(c, x.Ref, own.Sample{ST: x.ST, T: x.T, FH: x.FH})
		}
	default:
		err = r.applyOld(b)
	}
	return errors.Join(err, c.commit())
}

func (r *replayer) define(s record.RefSeries) {
	if stored, ok := r.db.opts.FSM.StoredLabels(s.Labels); ok {
		s.Labels = stored
	}
	r.series[s.Ref], r.lastRef = loggedSeries{labels: s.Labels}, max(r.lastRef, s.Ref)
}

func (r *replayer) add(c *orderedCommit, logged chunks.HeadSeriesRef, x own.Sample) {
	s, found := r.series[logged]
	if !found || x.T < r.floor {
		return
	}
	if s.ref == 0 {
		s.ref = r.table.Find(s.labels)
		if s.ref == 0 {
			s.ref = r.table.Add(r.db.share(r.table, s.labels))
		}
		r.series[logged] = s
	}
	c.add(s.ref, x)
}
