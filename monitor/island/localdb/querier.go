// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"errors"
	"io"
	"math"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// heldChunks is the value of querier.Source.Held. It covers a window for most series.
const heldChunks = 64

// AllSeries matches every series.
var AllSeries = labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")

// Bounds returns the closed time range of the samples. Without samples, mint exceeds maxt.
func (db *DB) Bounds() (mint, maxt int64) { return db.parts.Load().bounds() }

func (p *parts) bounds() (mint, maxt int64) {
	mint, maxt = math.MaxInt64, math.MinInt64
	for _, b := range p.blocks {
		mint, maxt = min(mint, b.MinTime()), max(maxt, b.MaxTime()-1)
	}
	for _, t := range p.tables {
		from, to := t.Bounds()
		mint, maxt = min(mint, from), max(maxt, to)
	}
	return mint, maxt
}

// Querier implements storage.Queryable. A querier sees whole commits, and its series are always sorted.
func (db *DB) Querier(mint, maxt int64) (storage.Querier, error) {
	db.opening.RLock()
	defer db.opening.RUnlock()
	p := db.parts.Load()
	q, err := p.querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	return readbudget.Pinning(q, pinnedParts{db, p}), nil
}

// pinnedParts is the blocks and tables that a querier may keep.
type pinnedParts struct {
	db     *DB
	opened *parts
}

// BlocksWrites implements readbudget.Pinned. No scrape waits for the memory of a table.
func (pinnedParts) BlocksWrites() (generation uint32, blocks bool) { return 0, false }

// BlocksCleanup implements readbudget.Pinned. The upkeep waits for the queriers of a removed block,
// and the node cannot enter island mode while it waits for those of a merged store.
func (p pinnedParts) BlocksCleanup() bool {
	current := p.db.parts.Load()
	keepsBlock := slices.ContainsFunc(p.opened.blocks, func(b *block) bool { return !slices.Contains(current.blocks, b) })
	keepsTable := slices.ContainsFunc(p.opened.tables, func(t *table) bool { return !slices.Contains(current.tables, t) })
	return keepsBlock || keepsTable || p.db.isClosing.Load()
}

type dbQuerier struct {
	querier.Querier
	closers []io.Closer
}

type closerFunc func()

func (f closerFunc) Close() error {
	f()
	return nil
}

func (p *parts) querier(mint, maxt int64) (storage.Querier, error) {
	// Exact also keeps a query from reading only the newest sample, which a writers.Filter may
	// hide.
	q := &dbQuerier{Querier: querier.Querier{MinTime: mint, MaxTime: maxt, Exact: true, Note: func(err error) error { return err }}}
	for _, b := range p.blocks {
		if !b.OverlapsClosedInterval(mint, maxt) {
			continue
		}
		if err := q.add(b, &querier.Source{MinTime: b.MinTime(), MaxTime: b.MaxTime() - 1, Mapped: true}); err != nil {
			return nil, errors.Join(err, q.Close())
		}
	}
	for _, t := range p.tables {
		v := t.View(mint, maxt)
		q.closers = append(q.closers, closerFunc(v.Close))
		from, to := t.Bounds()
		if err := q.add(v, &querier.Source{MinTime: from, MaxTime: to}); err != nil {
			return nil, errors.Join(err, q.Close())
		}
	}
	return q, nil
}

// add completes s with the readers of b.
func (q *dbQuerier) add(b tsdb.BlockReader, s *querier.Source) (err error) {
	if s.MinTime > min(s.MaxTime, q.MaxTime) || s.MaxTime < q.MinTime {
		return nil
	}
	s.Held = heldChunks
	s.Index, err = b.Index()
	if err != nil {
		return err
	}
	q.closers = append(q.closers, s.Index)
	s.Chunks, err = b.Chunks()
	if err != nil {
		return err
	}
	q.closers = append(q.closers, s.Chunks)
	deleted, err := b.Tombstones()
	if err != nil {
		return err
	}
	q.closers = append(q.closers, deleted)
	if deleted.Total() > 0 {
		s.Gone = func(ref storage.SeriesRef, _ labels.Labels) (tombstones.Intervals, error) { return deleted.Get(ref) }
	}
	q.Sources = append(q.Sources, s)
	return nil
}

func (q *dbQuerier) Close() (err error) {
	for _, c := range q.closers {
		err = errors.Join(err, c.Close())
	}
	q.closers, q.Sources = nil, nil
	return err
}
