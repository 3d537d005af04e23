// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	own "github.com/deucaliondb/deucalion/storage"
)

// maxLateness is how much older than the newest sample a sample may be, as in TSDB.
const maxLateness = time.Hour

// Appender collects samples, and adds them to the table that is active at Commit. It implements
// storage.AppenderV2, but its references last only until the next flush.
type Appender struct {
	// Late is the number of samples that Commit has dropped, because a newer one was committed first.
	Late int

	db       *DB
	oldest   int64
	*buffers // Nil until the first sample.
}

// buffers is the memory of an Appender, which later ones reuse.
type buffers struct {
	samples []pendingSample
	commit  orderedCommit
	records logRecords
}

var idleBuffers = sync.Pool{New: func() any { return &buffers{} }}

type pendingSample struct {
	ref    storage.SeriesRef // A result of Find.
	labels labels.Labels
	own.Sample
}

// Appender returns a new appender.
func (db *DB) Appender(context.Context) *Appender {
	newest := int64(math.MinInt64)
	for _, t := range db.parts.Load().tables {
		_, maxt := t.Bounds()
		newest = max(newest, maxt)
	}
	for _, b := range db.parts.Load().blocks {
		newest = max(newest, b.MaxTime()-1)
	}
	a := &Appender{db: db, oldest: math.MinInt64}
	if newest > math.MinInt64 {
		a.oldest = min(newest, time.Now().UnixMilli()) - maxLateness.Milliseconds()
	}
	return a
}

// wrap returns a reference that also identifies the table. unwrap returns 0 for that of another table.
func (t *table) wrap(ref storage.SeriesRef) storage.SeriesRef {
	return storage.SeriesRef(t.id)<<32 | ref
}

func (t *table) unwrap(ref storage.SeriesRef) storage.SeriesRef {
	if ref>>32 != storage.SeriesRef(t.id) {
		return 0
	}
	return ref & math.MaxUint32
}

// Find returns the reference of the series ls, or 0 if it is not in memory.
func (a *Appender) Find(ls labels.Labels) storage.SeriesRef {
	for _, t := range slices.Backward(a.db.parts.Load().tables) {
		ref := t.Find(ls)
		if ref != 0 {
			return t.wrap(ref)
		}
	}
	return 0
}

// Append implements storage.AppenderV2. ref is 0 or a result of Find.
func (a *Appender) Append(ref storage.SeriesRef, ls labels.Labels, st, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, _ storage.AppendV2Options,
) (storage.SeriesRef, error) {
	x := own.Sample{T: t, V: v, H: h, FH: fh}
	if a.db.opts.StartTimestamps {
		x.ST = st
	}
	if t < a.oldest || !own.ValidTime(t) {
		return 0, storage.ErrOutOfBounds
	}
	var err error
	switch {
	case fh != nil:
		x.H, err = nil, fh.Validate()
	case h != nil:
		err = h.Validate()
	}
	if err != nil {
		return 0, err
	}
	if ref == 0 {
		ls = ls.WithoutEmpty()
		if !own.Storable(ls) {
			return 0, fmt.Errorf("invalid label set %s", ls)
		}
		ref = a.Find(ls)
	}
	for _, table := range a.db.parts.Load().tables {
		local := table.unwrap(ref)
		if local == 0 {
			continue
		}
		isRepeated, err := table.check(local, x)
		if isRepeated || err != nil {
			return ref, err
		}
	}
	if a.buffers == nil {
		a.buffers = idleBuffers.Get().(*buffers)
	}
	a.samples = append(a.samples, pendingSample{ref, ls, x})
	return ref, nil
}

// Commit implements storage.AppenderV2. If the disk fails, the samples are still kept in memory.
func (a *Appender) Commit() error {
	if a.buffers == nil {
		return nil
	}
	defer a.release()
	db, c, records := a.db, &a.commit, &a.records
	db.writing.Lock()
	defer db.writing.Unlock()
	t := db.parts.Load().active()
	c.begin(t)
	isLogging := t.isLogging.Load()
	for _, x := range a.samples {
		ref := t.unwrap(x.ref)
		if ref == 0 {
			ref = t.Find(x.labels)
		}
		if ref == 0 {
			ref = t.Add(db.share(t, x.labels))
			if isLogging {
				db.lastRef = t.log.refOf(ref)
				records.addSeries(db.lastRef, x.labels)
			}
		}
		isAdded := c.add(ref, x.Sample)
		if isAdded && isLogging {
			records.addSample(t.log.refOf(ref), x.Sample)
		}
	}
	if isLogging {
		if err := t.log.write(&db.Writers, records, db.opts.StartTimestamps); err != nil {
			isLogging = false
			t.isLogging.Store(false)
			db.writeFailed.Store(true)
			db.opts.Failed("Cannot write the samples of island mode to the disk, so they stay in memory; a crash loses them", err)
		}
	}
	if !isLogging {
		t.hasUnlogged.Store(true)
	}
	a.Late = c.late
	return c.commit()
}

// Rollback implements storage.AppenderV2.
func (a *Appender) Rollback() error {
	a.release()
	return nil
}

func (a *Appender) release() {
	b := a.buffers
	if b == nil {
		return
	}
	clear(b.samples)
	b.samples, b.records, a.buffers = b.samples[:0], logRecords{floats: b.records.floats[:0]}, nil
	idleBuffers.Put(b)
}
