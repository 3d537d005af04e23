// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockfile

import (
	"context"
	"log/slog"
	"math"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// Populator replaces tsdb.DefaultBlockPopulator.
type Populator struct{}

// PopulateBlock implements tsdb.BlockPopulator.
func (Populator) PopulateBlock(
	ctx context.Context, metrics *tsdb.CompactorMetrics, logger *slog.Logger, pool chunkenc.Pool, merge storage.VerticalChunkSeriesMergeFunc,
	from []tsdb.BlockReader, meta *tsdb.BlockMeta, iw tsdb.IndexWriter, cw tsdb.ChunkWriter, postings tsdb.IndexReaderPostingsFunc,
) error {
	trimmed := make([]tsdb.BlockReader, len(from))
	for i, b := range from {
		trimmed[i] = within(b, meta.MinTime, meta.MaxTime-1)
	}
	allTime := *meta
	allTime.MinTime, allTime.MaxTime = math.MinInt64, math.MaxInt64
	err := tsdb.DefaultBlockPopulator{}.PopulateBlock(ctx, metrics, logger, pool, merge, trimmed, &allTime, iw, cw, postings)
	meta.Stats = allTime.Stats
	return err
}

// OpenDB replaces tsdb.Open. It does not protect queries of the out-of-order samples in the head,
// for which TSDB has no hook. Read those through tsdb.NewOOOCompactionHead and NewQuerier.
func OpenDB(dir string, logger *slog.Logger, reg prometheus.Registerer, o tsdb.Options) (*tsdb.DB, error) {
	o.BlockQuerierFunc, o.BlockChunkQuerierFunc, o.NewCompactorFunc = NewQuerier, NewChunkQuerier, newCompactor
	return tsdb.Open(dir, logger, reg, &o, nil)
}

func newCompactor(
	ctx context.Context, reg prometheus.Registerer, logger *slog.Logger, ranges []int64, pool chunkenc.Pool, o *tsdb.Options,
) (tsdb.Compactor, error) {
	c, err := tsdb.NewLeveledCompactorWithOptions(ctx, reg, logger, ranges, pool, tsdb.LeveledCompactorOptions{
		MaxBlockChunkSegmentSize:    o.MaxBlockChunkSegmentSize,
		EnableOverlappingCompaction: o.EnableOverlappingCompaction,
		FloatChunkEncoding:          func() chunkenc.Encoding { return o.FloatChunkEncoding },
	})
	return compactor{c}, err
}

// compactor keeps TSDB from trimming when it compacts its head. Write takes no Populator, and its
// range becomes that of the block, so within cannot help.
type compactor struct{ tsdb.Compactor }

// Write implements tsdb.Compactor.
func (c compactor) Write(dir string, b tsdb.BlockReader, mint, maxt int64, base *tsdb.BlockMeta) ([]ulid.ULID, error) {
	return c.Compactor.Write(dir, closedHead{b, maxt - 1}, mint, maxt, base)
}

// closedHead reports that the open chunks of a head end at maxt, instead of math.MaxInt64. No chunk
// that starts in the range extends beyond it, because a head cuts its chunks at the end of a block.
type closedHead struct {
	tsdb.BlockReader
	maxt int64
}

// Index implements tsdb.BlockReader.
func (h closedHead) Index() (tsdb.IndexReader, error) {
	r, err := h.BlockReader.Index()
	return closedIndex{r, h.maxt}, err
}

type closedIndex struct {
	tsdb.IndexReader
	maxt int64
}

// Series implements tsdb.IndexReader.
func (r closedIndex) Series(ref storage.SeriesRef, b *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	if err := r.IndexReader.Series(ref, b, metas); err != nil {
		return err
	}
	for i, m := range *metas {
		if m.MaxTime == math.MaxInt64 {
			(*metas)[i].MaxTime = r.maxt
		}
	}
	return nil
}
