// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"context"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/index"

	own "github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/memtable"
)

// removalBatch is the number of series from which samples are removed before commits get a turn.
const removalBatch = 256

var createdTables atomic.Uint32

// table is a memtable with only in-order samples. Its writer holds DB.writing.
//
// It shares the label sets of the replicated series, but not their IDs, so it does not matter if the
// replicated state forgets a series or is replaced by a snapshot.
type table struct {
	*memtable.Table
	id      uint32
	created time.Time

	log       *logRange   // Nil if none of the samples is in the log. Constant once the table is shared.
	isLogging atomic.Bool // Whether new samples go to the log. It never becomes true again.
	// hasUnlogged is whether the table has samples that the log lacks.
	hasUnlogged atomic.Bool
	// hasDeleted is whether the log may have samples that a delete has removed from the table.
	hasDeleted atomic.Bool

	ownLabelBytes int64 // The label sets that the replicated state lacks. Only the writer uses it.
	// The results of measure.
	numSeries, seriesBytes, sampleBytes atomic.Int64

	// DB.upkeep protects these fields.
	lastDelete  uint64 // The log index of the last delete that was applied or precedes the table.
	flushedFrom int64  // The samples from this time on are in blocks.
}

func (db *DB) newTable() *table {
	t := &table{
		Table: memtable.New(), id: createdTables.Add(1), created: time.Now(),
		lastDelete: db.opts.FSM.LastDelete(), flushedFrom: math.MaxInt64,
	}
	t.LimitAppenders(db.flushBytes(t) / appenderDivisor)
	return t
}

func (t *table) hasLog() bool   { return t.log != nil }
func (t *table) isUnused() bool { return t.log == nil && t.numSeries.Load() == 0 }

// measure publishes the size of t. Must be called by the writer.
func (t *table) measure() {
	u := t.Usage()
	series, _ := t.Counts()
	t.numSeries.Store(int64(series))
	t.seriesBytes.Store(u.Fixed + t.ownLabelBytes)
	t.sampleBytes.Store(u.Samples() + u.Views)
}

// share returns the replicated copy of ls. If there is none, it returns ls, and charges it to t.
func (db *DB) share(t *table, ls labels.Labels) labels.Labels {
	if stored, ok := db.opts.FSM.StoredLabels(ls); ok {
		return stored
	}
	t.ownLabelBytes += int64(ls.ByteSize())
	return ls
}

// check returns an error if x cannot follow the samples of a series. Like TSDB, it accepts a repetition
// of the newest sample.
func (t *table) check(ref storage.SeriesRef, x own.Sample) (isRepeated bool, _ error) {
	newest := t.MaxTime(ref)
	switch {
	case x.T > newest:
		return false, nil
	case x.T < newest:
		return false, storage.ErrOutOfOrderSample
	}
	last, err := t.Last(ref)
	if err == nil && last.T == x.T && !x.Same(own.Sample(last)) {
		err = storage.ErrDuplicateSampleForTimestamp
	}
	return true, err
}

// orderedCommit adds samples to a table, except for those that are not the newest of their series.
// Its buffers are reused, because garbage is expensive on a node near its memory limit.
type orderedCommit struct {
	table *table
	late  int // The number of samples that were older than another.

	// The table does not reveal its uncommitted samples. As long as their refs ascend, as they do in most
	// scrapes, no series has two, and newest stays nil.
	added  []addedSample
	newest map[storage.SeriesRef]int64
}

type addedSample struct {
	ref storage.SeriesRef
	t   int64
}

func (c *orderedCommit) begin(t *table) { *c = orderedCommit{table: t, added: c.added[:0]} }

// add reports whether it has added x.
func (c *orderedCommit) add(ref storage.SeriesRef, x own.Sample) bool {
	if c.newest == nil && len(c.added) > 0 && ref <= c.added[len(c.added)-1].ref {
		c.newest = make(map[storage.SeriesRef]int64, len(c.added))
		for _, a := range c.added {
			c.newest[a.ref] = a.t
		}
	}
	newest, found := c.newest[ref]
	if !found {
		newest = c.table.MaxTime(ref)
	}
	if x.T < newest {
		c.late++
	}
	if x.T <= newest {
		return false
	}
	if c.newest == nil {
		c.added = append(c.added, addedSample{ref, x.T})
	} else {
		c.newest[ref] = x.T
	}
	c.table.Append(ref, memtable.Sample(x))
	return true
}

func (c *orderedCommit) commit() error {
	t := c.table
	c.begin(nil)
	defer t.measure()
	defer t.Rollback() // A failed commit keeps its samples.
	return t.Commit()
}

// remove removes the samples of the matching series in a closed range, and returns their number.
// db.upkeep must be held.
func (db *DB) remove(ctx context.Context, t *table, mint, maxt int64, matchers ...*labels.Matcher) (removed int, _ error) {
	reader, err := t.Reader(math.MinInt64, math.MaxInt64).Index()
	if err != nil {
		return 0, err
	}
	postings, err := tsdb.PostingsForMatchers(ctx, reader, slices.Clone(matchers)...)
	if err != nil {
		return 0, err
	}
	refs, err := index.ExpandPostings(postings)
	for batch := range slices.Chunk(refs, removalBatch) {
		db.writing.Lock()
		for i := 0; i < len(batch) && err == nil; i++ {
			var n int
			n, err = t.Remove(batch[i], mint, maxt)
			removed += n
		}
		t.measure()
		db.writing.Unlock()
	}
	return removed, err
}

// dropEmptySeries replaces a table that is not logging with a copy that lacks the series without
// samples. db.upkeep must be held.
func (db *DB) dropEmptySeries(t *table) error {
	db.writing.Lock()
	defer db.writing.Unlock()
	next := db.newTable()
	next.created, next.log, next.lastDelete, next.flushedFrom = t.created, t.log, t.lastDelete, t.flushedFrom
	next.hasUnlogged.Store(t.hasUnlogged.Load())
	next.hasDeleted.Store(t.hasDeleted.Load())
	copied, err := t.WithoutEmptySeries(func(ls labels.Labels) { db.share(next, ls) })
	if err != nil {
		return err
	}
	next.Table = copied
	next.measure()
	p := *db.parts.Load()
	p.tables = slices.Clone(p.tables)
	p.tables[slices.Index(p.tables, t)] = next
	db.parts.Store(&p)
	return nil
}
