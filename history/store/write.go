// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/querier"
)

// Inputs returns the exact samples of the given blocks, minus the deletes and expired samples of c,
// as the source for a new block. Inherited deletes are not applied, because they can be discarded.
func (s *Store) Inputs(c bucket.Catalog, inputs []bucket.Block) storage.Queryable {
	c.InheritedMasks, inputs = nil, bucket.ByPrecedence(inputs)
	return storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) {
		return &bucketQuerier{store: s, catalog: c, blocks: inputs, mint: mint, maxt: maxt, exact: true, internal: true}, nil
	})
}

// TempDir creates a directory for one block. The caller removes it, or Open does after a crash.
func (s *Store) TempDir() (string, error) { return os.MkdirTemp(s.Dir, blockDir) }

var everySeries = labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")

// Contains reports whether the blocks of c have a sample at every series and timestamp where b has
// one. It ignores deletes.
func (s *Store) Contains(ctx context.Context, c bucket.Catalog, b bucket.Block) (bool, error) {
	count := func(of []bucket.Block) (n int, err error) {
		q := &bucketQuerier{store: s, blocks: of, mint: b.MinTime, maxt: b.MaxTime - 1, exact: true, internal: true}
		set := q.Select(ctx, true, nil, everySeries)
		var it chunkenc.Iterator
		for err == nil && set.Next() {
			for it = set.At().Iterator(it); it.Next() != chunkenc.ValNone; {
				n++
			}
			err = it.Err()
			progress.Tick(ctx)
		}
		return n, errors.Join(err, set.Err(), q.Close())
	}
	without, err := count(c.Blocks)
	if err != nil {
		return false, err
	}
	with, err := count(append(slices.Clone(c.Blocks), b))
	return with == without, err
}

// Affected reports whether the deletes match any sample of a block.
func (s *Store) Affected(ctx context.Context, b bucket.Block, dels bucket.Deletes) (bool, error) {
	for _, d := range dels {
		for _, ms := range d.Selectors {
			q := &bucketQuerier{store: s, blocks: []bucket.Block{b}, mint: max(d.Mint, b.MinTime), maxt: min(d.Maxt, b.MaxTime-1), exact: true, internal: true}
			found := q.Select(ctx, true, nil, ms...)
			has := found.Next()
			if err := errors.Join(found.Err(), q.Close()); has || err != nil {
				return has, err
			}
		}
	}
	return false, nil
}

// TableBytes returns the size of the largest table in the index of a block, which limits its merges.
// It reads only the table of contents.
func (s *Store) TableBytes(ctx context.Context, of bucket.Block) (int64, error) {
	objects := objectsOf(of)
	if len(objects) == 0 || objects[0].Size < blockfile.TOCSize {
		return 0, fmt.Errorf("%w: block %s has no index", ErrCorrupt, of.ULID)
	}
	x := &indexBytes{window: newWindow(s.pages, objects[0], indexPages)}
	if err := x.fetchTOC(ctx, &s.budget); err != nil {
		return 0, err
	}
	return max(x.symbols, x.object.Size-x.tables), nil
}

// VisitSource calls visit with a block, without the samples that c hides. It does not call visit if
// c hides the whole block. s may be nil, which is an error.
func (s *Store) VisitSource(ctx context.Context, c bucket.Catalog, b bucket.Block, visit func(*querier.Source) error) error {
	q := &bucketQuerier{store: s, catalog: c, blocks: []bucket.Block{b}, internal: true}
	_, err := q.each(ctx, b.MinTime, b.MaxTime-1, false, func(_ int, _ *reader, source *querier.Source) error { return visit(source) })
	return errors.Join(err, q.Close())
}
