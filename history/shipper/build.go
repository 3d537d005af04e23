// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"errors"
	"os"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/compaction"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
	"github.com/deucaliondb/deucalion/storage/querier"
)

const (
	// minBlockSpan is the shortest time range into which a block is split. Each part repeats most of
	// the index, so shorter ones would hardly be smaller.
	minBlockSpan = compaction.Partition / 8
	// minScratchBytes covers the directories and small files of a block.
	minScratchBytes = 32 << 10
)

var (
	everySeries = labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")
	errTooLarge = errors.New("the block exceeds the maximum size")
)

// scratchBytes returns the disk space to reserve for building a block. It includes the temporary
// files of the index, and a margin.
func scratchBytes(s compaction.Size) int64 {
	return s.Bytes + s.IndexBytes + s.Bytes/8 + minScratchBytes
}

// builder writes blocks for the bucket to the local disk, within the disk budget. It omits start
// timestamps, because Thanos cannot read the chunks that store them.
type builder struct {
	dir     string
	samples storage.Queryable
	reserve func(diskbudget.Kind, int64) (*diskbudget.Reservation, error)
	// maxBytes is the size at which buildPrefix splits a range that is longer than a partition.
	maxBytes int64
	// maxTableBytes bounds the tables of the index. If it is 0, the size of the index does.
	maxTableBytes int64
}

func (b builder) sizeOf(bytes, indexBytes int64) compaction.Size {
	return compaction.Size{Bytes: bytes, IndexBytes: indexBytes, TableBytes: min(b.maxTableBytes, indexBytes)}
}

// uploadBuilder returns a builder for samples that are not in the bucket yet. It also gets space on
// a disk that is low, because the samples cannot leave that disk before their upload.
func uploadBuilder(dir string, disk *diskbudget.Budget, samples storage.Queryable) builder {
	return builder{dir: dir, samples: samples, reserve: disk.ReserveToFree, maxBytes: disk.MaxBlockBytes()}
}

// builtBlock is a block on the local disk. The caller removes dir, which does not exist if the block
// has no samples.
type builtBlock struct {
	tsdb.BlockMeta
	dir string
}

func (b builtBlock) empty() bool { return b.Stats.NumSamples == 0 }

// buildPrefix builds a block from the start of r, and halves its time range until it fits.
func (b builder) buildPrefix(ctx context.Context, r bucket.Range, expected compaction.Size) (builtBlock, error) {
	for {
		half, divisible := firstHalf(r)
		maxBytes := b.maxBytes
		if r.To-r.From <= compaction.Partition {
			maxBytes = diskbudget.Unlimited
		}
		out, err := b.build(ctx, r, expected, func(s compaction.Size) bool { return !divisible || s.Fits(maxBytes) })
		tooLarge := errors.Is(err, errTooLarge) || errors.Is(err, durable.ErrDiskFull)
		if !tooLarge || !divisible {
			return out, err
		}
		r, expected = half, compaction.Size{}
	}
}

// firstHalf returns about half of r, up to a round time.
func firstHalf(r bucket.Range) (_ bucket.Range, divisible bool) {
	for _, step := range []int64{compactionWindow, compaction.Partition, minBlockSpan} {
		middle := floor(r.From+(r.To-r.From)/2, step)
		if middle > r.From {
			return bucket.Range{From: r.From, To: middle}, true
		}
	}
	return r, false
}

// build builds one block for r. It reserves space for the expected size, which may be zero, and
// extends the reservation before the block outgrows it. If the disk has no space, the error wraps
// durable.ErrDiskFull.
func (b builder) build(ctx context.Context, r bucket.Range, expected compaction.Size, fits func(compaction.Size) bool) (out builtBlock, err error) {
	reserved := scratchBytes(expected)
	reservation, err := b.reserve(diskbudget.Bucket, reserved)
	if err != nil {
		return out, err
	}
	defer func() { reservation.Release() }()
	q, err := b.samples.Querier(r.From, r.To-1)
	if err != nil {
		return out, err
	}
	defer func() { err = errors.Join(err, q.Close()) }()
	// store.Open removes directories with this name after a crash.
	if out.dir, err = os.MkdirTemp(b.dir, "block-*"); err != nil {
		return out, err
	}
	reservation.Track(out.dir)
	admit := func(chunkBytes, indexBytes int64) (err error) {
		size := b.sizeOf(chunkBytes+indexBytes, indexBytes)
		if !fits(size) {
			return errTooLarge
		}
		if size.Bytes+size.IndexBytes > reserved {
			reservation.Release()
			reserved = scratchBytes(size)
			reservation, err = b.reserve(diskbudget.Bucket, reserved-durable.Size(out.dir))
			reservation.Track(out.dir)
		}
		return err
	}
	open := func() storage.SeriesSet { return querier.WithoutStartTimestamps(q.Select(ctx, true, nil, everySeries)) }
	out.BlockMeta, err = blocks.WriteMetered(ctx, out.dir, tsdb.BlockMeta{MinTime: r.From, MaxTime: r.To}, open, admit)
	return out, err
}

// skipEmpty returns r without its leading aligned steps that have no samples. found is false if r
// has no samples at all.
func (b builder) skipEmpty(ctx context.Context, r bucket.Range, step int64) (_ bucket.Range, found bool, err error) {
	if r.From >= r.To {
		return r, false, nil
	}
	q, err := b.samples.Querier(r.From, r.To-1)
	if err != nil {
		return r, false, err
	}
	start := r.To
	set := q.Select(ctx, true, nil, everySeries)
	var it chunkenc.Iterator
	for start > r.From && err == nil && set.Next() {
		if it = set.At().Iterator(it); it.Next() != chunkenc.ValNone {
			start = min(start, floor(it.AtT(), step))
		}
		err = it.Err()
		progress.Tick(ctx)
	}
	r.From = max(r.From, start)
	return r, r.From < r.To, errors.Join(err, set.Err(), q.Close())
}
