// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/internal/query/blockread"
)

const (
	// minKept is the time range that a memoryTier never drops, because most rules read it. It lies
	// within the open chunks, which HeadSeriesBytes accounts for.
	minKept = 15 * time.Minute
	// chunkOverheadBytes is the memory of a head chunk besides its samples.
	chunkOverheadBytes = 96
)

// AllSeries matches every series.
var AllSeries = labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")

// memoryTier holds samples without writing to the disk. It is a tsdb.Head without a WAL. Such a head
// keeps its full chunks in memory, because only a tsdb.DB makes it write them.
type memoryTier struct {
	head *tsdb.Head
	tierState
	bytes atomic.Int64 // The size of the full chunks at the last trim.

	mu    sync.RWMutex // Keeps a querier from being opened below floor.
	floor int64        // Older samples are dropped, or about to be.
}

// openMemoryTier needs a directory, because TSDB insists on one. It stays empty.
func openMemoryTier(dir string, meter *headMeter, startTimestamps bool, logger *slog.Logger) (*memoryTier, error) {
	o := tsdb.DefaultHeadOptions()
	o.ChunkDirRoot, o.SeriesCallback = dir, meter
	o.StripeSize, o.ChunkWriteBufferSize = headStripes, chunks.MinWriteBufferSize
	if startTimestamps {
		o.EnableSTStorage.Store(true)
		o.FloatChunkEncoding.Store(uint32(chunkenc.EncXOR2))
		o.EnableHistogramSTEncoding.Store(true)
	}
	head, err := tsdb.NewHead(nil, logger, nil, nil, o, nil)
	if err != nil {
		// The data directory was already full or read-only at startup.
		tmp, tmpErr := os.MkdirTemp("", "deucalion-island")
		if tmpErr != nil {
			return nil, errors.Join(err, tmpErr)
		}
		defer os.RemoveAll(tmp)
		o.ChunkDirRoot = tmp
		head, err = tsdb.NewHead(nil, logger, nil, nil, o, nil)
	}
	if err != nil {
		return nil, err
	}
	return &memoryTier{head: head, tierState: tierState{refs: newRefSpace()}, floor: math.MinInt64}, nil
}

func (m *memoryTier) Head() *tsdb.Head { return m.head }

func (m *memoryTier) AppenderV2(ctx context.Context) storage.AppenderV2 {
	return m.head.AppenderV2(ctx)
}

func (m *memoryTier) Delete(ctx context.Context, mint, maxt int64, matchers ...*labels.Matcher) error {
	return m.head.Delete(ctx, mint, maxt, matchers...)
}

func (m *memoryTier) bounds() (mint, maxt int64) { return m.head.MinTime(), m.head.MaxTime() }

func (m *memoryTier) Querier(mint, maxt int64) (storage.Querier, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	mint = max(mint, m.floor)
	if mint > maxt {
		return storage.NoopQuerier(), nil
	}
	return blockread.NewQuerier(tsdb.NewRangeHead(m.head, mint, maxt), mint, maxt)
}

func (m *memoryTier) ChunkQuerier(mint, maxt int64) (storage.ChunkQuerier, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	mint = max(mint, m.floor)
	if mint > maxt {
		return storage.NoopChunkedQuerier(), nil
	}
	return blockread.NewChunkQuerier(tsdb.NewRangeHead(m.head, mint, maxt), mint, maxt)
}

// trim drops the oldest samples if the full chunks exceed maxBytes or the samples span more than
// maxSpan, and returns their number. Calls must not overlap.
func (m *memoryTier) trim(ctx context.Context, maxBytes int64, maxSpan time.Duration) (dropped int, _ error) {
	mint, maxt := m.bounds()
	maxt = min(maxt, time.Now().UnixMilli()) // A target can expose a timestamp in the future.
	if mint > maxt {
		return 0, nil
	}
	_, bytes, err := m.measure(ctx, math.MaxInt64)
	if err != nil {
		return 0, err
	}
	m.bytes.Store(bytes)
	floor := maxt - spanToKeep(maxt-mint, maxSpan.Milliseconds(), bytes, maxBytes)
	if floor <= mint {
		return 0, nil
	}
	dropped, _, err = m.measure(ctx, floor-1)
	if err != nil {
		return 0, err
	}
	m.mu.Lock()
	m.floor = floor
	m.mu.Unlock()
	return dropped, m.head.Truncate(floor)
}

// countEnded returns the number of series that have no sample in the last span.
func (m *memoryTier) countEnded(ctx context.Context, span time.Duration) (int64, error) {
	ended := int64(m.head.NumSeries())
	newest := min(m.head.MaxTime(), time.Now().UnixMilli())
	q, err := m.ChunkQuerier(newest-span.Milliseconds(), math.MaxInt64)
	if err != nil {
		return 0, err
	}
	defer q.Close()
	set := q.Select(ctx, false, nil, AllSeries)
	for set.Next() {
		ended--
	}
	return ended, set.Err()
}

// spanToKeep returns how much of its time span a memoryTier of the given size may keep. All spans
// are in milliseconds.
func spanToKeep(span, maxSpan, bytes, maxBytes int64) int64 {
	keep := maxSpan
	if bytes > maxBytes {
		const headroom = 0.75 // Only whole chunks are freed.
		shareThatFits := headroom * float64(maxBytes) / float64(bytes)
		keep = min(keep, int64(shareThatFits*float64(span)))
	}
	return max(keep, minKept.Milliseconds())
}

// measure returns the number of samples up to maxt, and the memory of their chunks except for the last
// one of each series.
func (m *memoryTier) measure(ctx context.Context, maxt int64) (samples int, bytes int64, _ error) {
	q, err := m.ChunkQuerier(math.MinInt64, maxt)
	if err != nil {
		return 0, 0, err
	}
	defer q.Close()
	set := q.Select(ctx, false, nil, AllSeries)
	var it chunks.Iterator
	for set.Next() && ctx.Err() == nil {
		previous := 0
		for it = set.At().Iterator(it); it.Next(); {
			chunk := it.At().Chunk
			samples += chunk.NumSamples()
			bytes += int64(previous)
			previous = cap(chunk.Bytes()) + chunkOverheadBytes
		}
		if err := it.Err(); err != nil {
			return 0, 0, err
		}
	}
	return samples, bytes, errors.Join(set.Err(), ctx.Err())
}

// Close drops all samples first, because TSDB would otherwise write the full chunks.
func (m *memoryTier) Close() error {
	if err := m.head.Truncate(math.MaxInt64); err != nil {
		return err
	}
	return m.head.Close()
}
