// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"context"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
)

// refSpace marks the series references of one tier. The scrape loop caches references beyond
// the end of island mode, and in the next tier they would identify other series.
type refSpace storage.SeriesRef

// headRefBits is the number of bits that a reference keeps for the tsdb.DB. The highest bit is set
// only in the references of appender.RefOf.
const headRefBits = 40

var openedStores atomic.Uint64

func newRefSpace() refSpace { return refSpace(openedStores.Add(1) << headRefBits) }

// wrap returns the reference to hand out for a reference of the tsdb.DB.
func (s refSpace) wrap(head storage.SeriesRef) storage.SeriesRef { return storage.SeriesRef(s) | head }

// unwrap is the inverse of wrap. It returns 0 for any other reference.
func (s refSpace) unwrap(ref storage.SeriesRef) storage.SeriesRef {
	if head := ref ^ storage.SeriesRef(s); head < 1<<headRefBits {
		return head
	}
	return 0
}

// Appender writes to one tier. It ignores the series references of any other storage.
type Appender struct {
	storage.AppenderV2
	db   *DB
	refs refSpace
}

// Appender returns an appender for the tier that takes new samples.
func (db *DB) Appender(ctx context.Context) *Appender {
	t := db.writable()
	return &Appender{t.AppenderV2(ctx), db, t.state().refs}
}

// Find returns the reference of the series ls, or 0 if Append would create it. ref may be 0.
func (a *Appender) Find(ref storage.SeriesRef, ls labels.Labels) storage.SeriesRef {
	head := a.refs.unwrap(ref)
	if head == 0 {
		head, _ = a.AppenderV2.(storage.GetRef).GetRef(ls, ls.Hash())
	}
	if head == 0 {
		return 0
	}
	return a.refs.wrap(head)
}

// Append implements storage.AppenderV2.
func (a *Appender) Append(ref storage.SeriesRef, ls labels.Labels, st, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, o storage.AppendV2Options,
) (storage.SeriesRef, error) {
	head, err := a.AppenderV2.Append(a.refs.unwrap(ref), ls, st, t, v, h, fh, o)
	if err != nil {
		return 0, err
	}
	return a.refs.wrap(head), nil
}

// Commit implements storage.AppenderV2. After an error, the next Maintain turns to the memory tier.
func (a *Appender) Commit() error {
	// A series that outlasts a crash without its writer would never get a stale marker.
	if a.db.memory.Load() == nil {
		_ = a.db.Writers.Write(a.db.writersFile()) // Save repeats the write, and reports its failure.
	}
	err := a.AppenderV2.Commit()
	if err != nil {
		a.db.writeFailed.Store(true)
	}
	return err
}
