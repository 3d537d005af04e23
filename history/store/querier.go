// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/internal/panics"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

const (
	// maxConcurrentBlocks limits the blocks that one query opens concurrently.
	maxConcurrentBlocks = 128
	// outageWait is how long a query that may be partial waits for a bucket that is known to be
	// down.
	outageWait = time.Second
)

var errNoStore = errors.New("the cluster keeps history in object storage, but this node has no --objstore.config-file")

// Querier returns a querier for the blocks of c in the closed range [mint, maxt]. For exact, see
// querier.Querier. The blocks of HA replicas are deduplicated.
func (s *Store) Querier(c bucket.Catalog, mint, maxt int64, exact bool) storage.Querier {
	if !needsDedup(c.Blocks, mint, maxt, math.MaxInt64) {
		return &bucketQuerier{store: s, catalog: c, blocks: bucket.ByPrecedence(c.Blocks), mint: mint, maxt: maxt, exact: exact}
	}
	rest := withoutReplicas(c)
	stored := storage.QueryableFunc(func(from, to int64) (storage.Querier, error) { return s.Querier(rest, from, to, exact), nil })
	return seriesutil.MergeQueriers(querier.Overlay, s.Querier(rest, mint, maxt, exact), s.ReplicaQuerier(c, stored, mint, maxt))
}

type bucketQuerier struct {
	store      *Store
	catalog    bucket.Catalog // supplies the deletes
	blocks     []bucket.Block
	mint, maxt int64
	exact      bool
	// partial replaces the error for an unreadable block by a warning. partialLabels does so for
	// label and series calls only.
	partial, partialLabels bool
	// internal leaves errors unwrapped, for callers other than the HTTP API.
	internal bool

	mu   sync.Mutex // guards open
	open []*reader
}

// Close implements storage.Querier.
func (q *bucketQuerier) Close() error {
	for _, r := range q.open {
		r.close()
	}
	if len(q.open) > 0 {
		q.store.trimHeaders()
	}
	q.open = nil
	return nil
}

// fail aborts the read, so that it cannot return an incomplete result.
func (q *bucketQuerier) fail(ctx context.Context, err error) error {
	if err == nil || ctx.Err() != nil || q.internal {
		return err
	}
	end := int64(math.MinInt64)
	for _, b := range q.blocks {
		end = max(end, min(b.MaxTime-1, q.maxt))
	}
	err = fmt.Errorf("samples before %s cannot be read from object storage: %w", timeutil.FormatMillis(end+1), err)
	return readbudget.AbortIncomplete(ctx, err, !errors.Is(err, ErrCorrupt))
}

// each opens the blocks of the closed range concurrently and calls f for each. With partial, a
// block that fails is left out and reported in a warning.
func (q *bucketQuerier) each(ctx context.Context, mint, maxt int64, partial bool, f func(i int, r *reader, s *querier.Source) error) (warnings annotations.Annotations, err error) {
	defer cpu.Block(ctx)()
	opening := ctx
	if partial && q.store != nil && q.store.pages.Unavailable() {
		// Requests outlive this deadline, so the first one that succeeds ends the outage.
		var cancel context.CancelFunc
		opening, cancel = context.WithTimeoutCause(ctx, outageWait, ErrUnavailable)
		defer cancel()
	}
	errs := make([]error, len(q.blocks))
	work, failed := errgroup.WithContext(context.Background())
	work.SetLimit(maxConcurrentBlocks)
	var relay panics.Relay
	for i, b := range q.blocks {
		if !b.Overlaps(mint, maxt) {
			continue
		}
		if deletes := q.catalog.Hiding(b); !deletes.CoversBlock(b) {
			work.Go(func() error {
				defer relay.Catch()
				if !partial && failed.Err() != nil {
					return nil // Wait returns the first error.
				}
				errs[i] = q.visit(ctx, opening, b, mint, maxt, func(r *reader) error { return f(i, r, r.source(b, deletes)) })
				return errs[i]
			})
		}
	}
	err = work.Wait()
	relay.Raise()
	if err == nil || !partial || ctx.Err() != nil {
		return nil, q.fail(ctx, err)
	}
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	return warnings.Add(fmt.Errorf("%d blocks in object storage are left out of this result: %w", len(errs), errs[0])), nil
}

// visit opens a block and calls f. The block stays open until Close. Both steps are canceled when
// the opening context is done.
func (q *bucketQuerier) visit(ctx, opening context.Context, b bucket.Block, mint, maxt int64, f func(*reader) error) error {
	if q.store == nil {
		return errNoStore
	}
	r, err := q.store.block(b).read(ctx, opening, mint, maxt)
	if err != nil {
		return err
	}
	q.mu.Lock()
	q.open = append(q.open, r)
	q.mu.Unlock()
	if opening == ctx {
		return f(r)
	}
	stop := context.AfterFunc(opening, r.cancel)
	if err = f(r); !stop() {
		return context.Cause(opening)
	}
	return err
}

// Select implements storage.Querier.
func (q *bucketQuerier) Select(ctx context.Context, _ bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	mint, maxt, partial := q.mint, q.maxt, q.partial
	if hints != nil {
		mint, maxt = max(mint, hints.Start), min(maxt, hints.End)
		partial = partial || q.partialLabels && hints.Func == "series"
	}
	if mint > maxt {
		return storage.EmptySeriesSet()
	}
	sources, warnings, err := q.sources(ctx, mint, maxt, partial, hints, ms)
	if err != nil {
		return storage.ErrSeriesSet(err)
	}
	sources = slices.DeleteFunc(sources, func(s *querier.Source) bool { return s == nil })
	all := &querier.Querier{Sources: sources, MinTime: mint, MaxTime: maxt, Exact: q.exact, Note: func(err error) error { return q.fail(ctx, err) }}
	return seriesutil.WarnSet(&accountedSet{SeriesSet: all.Select(ctx, true, hints, ms...), ctx: ctx, blocks: int64(len(sources))}, warnings)
}

// sources returns a source for each of q.blocks, so that their order is the same on all nodes. The
// source is nil if the block is outside the closed range or is left out.
func (q *bucketQuerier) sources(ctx context.Context, mint, maxt int64, partial bool, hints *storage.SelectHints, ms []*labels.Matcher) ([]*querier.Source, annotations.Annotations, error) {
	sources := make([]*querier.Source, len(q.blocks))
	warnings, err := q.each(ctx, mint, maxt, partial, func(i int, r *reader, s *querier.Source) (err error) {
		if hints != nil && hints.Limit > 0 {
			r.limit = min(hints.Limit, math.MaxInt-1) + 1 // A merge looks one series ahead.
		}
		if partial { // An error while iterating would come too late for a warning.
			withChunks := hints == nil || hints.Func != "series"
			err = r.prefetch(s, ms, r.budget.shareAmong(len(q.blocks)), withChunks)
		}
		if err == nil {
			sources[i] = s
		}
		return err
	})
	return sources, warnings, err
}
