// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"encoding/binary"
	"errors"
	"path/filepath"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/prometheus/prometheus/tsdb/wlog"
	"github.com/prometheus/prometheus/util/compression"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
	own "github.com/deucaliondb/deucalion/storage"
)

// The log has the format of TSDB's WAL. Each table begins a segment, and defines its series anew. An
// empty checkpoint marks the segments whose samples are in blocks.

// writersRecord is the type of a record with an offset in the file of the writers (uvarint), and the
// frames that belong there. A power failure can keep any part of the unsynced files, so only the order
// within one file ensures that no series outlasts its writer. TSDB skips such records.
const writersRecord = 200

// logRange is the part of the log that belongs to one table. sync and close accept a nil receiver.
type logRange struct {
	dir          string
	firstSegment int

	// DB.writing protects these fields.
	file          *wlog.WL // Nil for a log that was replayed.
	baseRef       chunks.HeadSeriesRef
	loggedWriters int64 // The offset up to which the frames of the writers have been copied.

	syncedSegment int // The last segment at the previous sync, or -1. Protected by DB.saving.
}

// startLog begins a segment. It syncs nothing, because a slow disk must not delay the first alert.
// db.writing must be held.
func (db *DB) startLog() (*logRange, error) {
	file, err := wlog.New(db.opts.Logger, nil, db.logDir(), compression.Snappy)
	if err != nil {
		return nil, err
	}
	first, _, err := file.LastSegmentAndOffset()
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &logRange{dir: db.logDir(), firstSegment: first, file: file, baseRef: db.lastRef, syncedSegment: -1}, nil
}

func (l *logRange) refOf(ref storage.SeriesRef) chunks.HeadSeriesRef {
	return l.baseRef + chunks.HeadSeriesRef(ref)
}

// logRecords holds the content of one commit.
type logRecords struct {
	series          []record.RefSeries
	floats          []record.RefSample
	histograms      []record.RefHistogramSample
	floatHistograms []record.RefFloatHistogramSample
}

func (r *logRecords) addSeries(ref chunks.HeadSeriesRef, ls labels.Labels) {
	r.series = append(r.series, record.RefSeries{Ref: ref, Labels: ls})
}

func (r *logRecords) addSample(ref chunks.HeadSeriesRef, x own.Sample) {
	switch {
	case x.H != nil:
		r.histograms = append(r.histograms, record.RefHistogramSample{Ref: ref, ST: x.ST, T: x.T, H: x.H})
	case x.FH != nil:
		r.floatHistograms = append(r.floatHistograms, record.RefFloatHistogramSample{Ref: ref, ST: x.ST, T: x.T, FH: x.FH})
	default:
		r.floats = append(r.floats, record.RefSample{Ref: ref, ST: x.ST, T: x.T, V: x.V})
	}
}

// encode returns the records. The floats come last, so that a scrape with up is complete.
func (r *logRecords) encode(startTimestamps bool) (out [][]byte) {
	e := record.Encoder{EnableSTStorage: startTimestamps}
	if len(r.series) > 0 {
		out = append(out, e.Series(r.series, nil))
	}
	if len(r.histograms) > 0 {
		exponential, custom := e.HistogramSamples(r.histograms, nil)
		out = append(out, exponential)
		if len(custom) > 0 {
			out = append(out, e.CustomBucketsHistogramSamples(custom, nil))
		}
	}
	if len(r.floatHistograms) > 0 {
		exponential, custom := e.FloatHistogramSamples(r.floatHistograms, nil)
		out = append(out, exponential)
		if len(custom) > 0 {
			out = append(out, e.CustomBucketsFloatHistogramSamples(custom, nil))
		}
	}
	if len(r.floats) > 0 {
		out = append(out, e.Samples(r.floats, nil))
	}
	return slices.DeleteFunc(out, func(b []byte) bool { return len(b) == 0 })
}

// write appends a commit, after the frames of the writers that are not durable yet.
func (l *logRange) write(w *writers.Log, r *logRecords, startTimestamps bool) error {
	records := r.encode(startTimestamps)
	offset, frames := w.Unsaved(l.loggedWriters)
	if len(frames) > 0 {
		header := binary.AppendUvarint([]byte{writersRecord}, uint64(offset))
		records = slices.Insert(records, 0, append(header, frames...))
	}
	l.loggedWriters = offset + int64(len(frames))
	return l.file.Log(records...)
}

// sync syncs the segments that were written since its last call. Package wlog syncs a segment only
// when it is complete, and never their directory.
func (l *logRange) sync() error {
	if l == nil {
		return nil
	}
	_, last, err := wlog.Segments(l.dir)
	if err != nil {
		return err
	}
	for n := max(l.firstSegment, l.syncedSegment); n <= last; n++ {
		if err := durable.SyncFile(wlog.SegmentName(l.dir, n)); err != nil {
			return err
		}
	}
	if last == l.syncedSegment {
		return nil
	}
	if err := syncWithParents(l.dir, 3); err != nil {
		return err
	}
	l.syncedSegment = last
	return nil
}

// syncWithParents syncs a directory, and the given number of directories above it.
func syncWithParents(dir string, parents int) error {
	for range parents + 1 {
		if err := durable.SyncDir(dir); err != nil {
			return err
		}
		dir = filepath.Dir(dir)
	}
	return nil
}

func (l *logRange) close() error {
	if l == nil || l.file == nil {
		return nil
	}
	file := l.file
	l.file = nil
	return file.Close()
}

// truncateLog removes the segments before next, or the whole log if next is nil. db.saving must be held.
func (db *DB) truncateLog(next *logRange) error {
	dir := db.logDir()
	if next == nil {
		return durable.RemoveAll(dir)
	}
	last := next.firstSegment - 1
	if last < 0 {
		return nil
	}
	if err := durable.MkdirAll(wlog.CheckpointDir(dir, last), 0o777); err != nil {
		return err
	}
	first, _, err := wlog.Segments(dir)
	for n := first; n <= last && err == nil; n++ {
		err = durable.Remove(wlog.SegmentName(dir, n)) // In order, because package wlog rejects a gap.
	}
	return errors.Join(err, wlog.DeleteCheckpoints(dir, last))
}
