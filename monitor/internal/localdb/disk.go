// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/wlog"

	"github.com/deucaliondb/deucalion/internal/query/blockread"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// Retention is the retention time of a DB. A longer outage loses its oldest samples.
const Retention = 60 * 24 * time.Hour

// blockCheckInterval is how soon a merged block is deleted.
const blockCheckInterval = 5 * time.Second

// TSDB's defaults take 7 MB, which a small node cannot spare.
const (
	headStripes          = 1024
	headWriteBufferBytes = 256 << 10
)

// diskTier holds the samples of the local store that survive a crash.
type diskTier struct {
	*tsdb.DB
	tierState
	syncedSegment int // The last WAL segment at the previous syncWAL.
	// spilled has the copies of the memory tier, by the start of their window. Protected by DB.upkeep.
	spilled map[int64]spilledWindow
}

func (db *DB) openDiskTier() (*diskTier, error) {
	dir, o := db.samplesDir(), tsdb.DefaultOptions()
	o.RetentionDuration = Retention.Milliseconds()
	o.BlocksToDelete = func(all []*tsdb.Block) map[ulid.ULID]struct{} { return obsoleteBlocks(all, db.mergedFrom.Load()) }
	o.BlockReloadInterval = blockCheckInterval
	o.SeriesLifecycleCallback = &db.meter
	o.StripeSize, o.HeadChunksWriteBufferSize = headStripes, headWriteBufferBytes
	o.MaxBlockChunkSegmentSize = 8 << 20 // TSDB preallocates each segment, by default with 512 MiB.
	o.NoLockfile = true                  // The data directory is already locked.
	if db.opts.StartTimestamps {
		o.EnableSTStorage, o.FloatChunkEncoding, o.EnableHistogramSTEncoding = true, chunkenc.EncXOR2, true
	}
	// TSDB does not sync its head chunks, so a power failure can tear them. The WAL has their samples.
	if err := os.RemoveAll(filepath.Join(dir, "chunks_head")); err != nil {
		return nil, err
	}
	if err := adoptSpilled(dir); err != nil {
		return nil, err
	}
	opened, err := blockread.OpenDB(dir, db.opts.Logger, nil, *o)
	if err != nil {
		return nil, err
	}
	return &diskTier{DB: opened, tierState: tierState{refs: newRefSpace()}, syncedSegment: -1, spilled: map[int64]spilledWindow{}}, nil
}

// obsoleteBlocks returns the blocks that are empty, expired or merged. The newest one that came from
// the WAL stays, because TSDB would otherwise replay its samples, including the deleted ones.
func obsoleteBlocks(all []*tsdb.Block, mergedFrom int64) map[ulid.ULID]struct{} {
	var end, replayFrom int64
	for _, b := range all {
		end = max(end, b.MaxTime())
		if meta := b.Meta(); !meta.Compaction.FromOutOfOrder() {
			replayFrom = max(replayFrom, b.MaxTime())
		}
	}
	obsolete := map[ulid.ULID]struct{}{}
	for _, b := range all {
		isExpired := end-b.MaxTime() >= Retention.Milliseconds()
		isMerged := b.MinTime() >= mergedFrom && b.MaxTime() != replayFrom
		if b.Meta().Compaction.Deletable || isExpired || isMerged {
			obsolete[b.Meta().ULID] = struct{}{}
		}
	}
	return obsolete
}

// spaceToOpen returns the free space that openDiskTier needs. TSDB writes chunks while it replays its
// WAL, and panics if they do not fit.
func spaceToOpen(dir string) int64 {
	const emptyFiles = 1 << 20
	return emptyFiles + 2*durable.Size(filepath.Join(dir, "wal"))
}

func (d *diskTier) bounds() (mint, maxt int64) {
	mint, maxt = d.Head().MinTime(), d.Head().MaxTime()
	for _, b := range d.Blocks() {
		mint, maxt = min(mint, b.MinTime()), max(maxt, b.MaxTime()-1)
	}
	return mint, maxt
}

// syncWAL syncs the segments that were written since its last call. TSDB itself syncs a segment only
// when it is complete, and never their directory.
func (d *diskTier) syncWAL() error {
	wal, store := filepath.Join(d.Dir(), "wal"), filepath.Dir(d.Dir())
	first, last, err := wlog.Segments(wal)
	if err != nil {
		return err
	}
	for n := max(first, d.syncedSegment); n <= last; n++ {
		// A checkpoint may have replaced the segment in the meantime.
		if err := durable.SyncFile(wlog.SegmentName(wal, n)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	if last == d.syncedSegment {
		return nil
	}
	// The parents are synced here and not on opening, where a slow disk would delay the first alert.
	for _, dir := range []string{wal, d.Dir(), store, filepath.Dir(store)} {
		if err := durable.SyncDir(dir); err != nil {
			return err
		}
	}
	d.syncedSegment = last
	return nil
}
