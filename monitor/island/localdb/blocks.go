// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"context"
	"errors"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/internal/durable"
	own "github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

type block struct {
	*blockfile.Block
	deleted    atomic.Pointer[blocks.Tombstones] // Unlike those of Block, they follow the file.
	isCorrupt  atomic.Bool                       // Set once a read has failed. See salvage.go.
	lastDelete uint64                            // The log index of the last delete that was applied. Protected by DB.upkeep.
}

func openBlock(dir string) (_ *block, err error) {
	b := &block{}
	b.Block, err = blockfile.OpenReporting(dir, func() { b.isCorrupt.Store(true) })
	if err != nil {
		return nil, err
	}
	deleted, _ := b.Block.Tombstones() // They are in memory.
	b.deleted.Store(blocks.NewTombstones(deleted))
	return b, nil
}

// Tombstones implements tsdb.BlockReader.
func (b *block) Tombstones() (tombstones.Reader, error) { return b.deleted.Load(), nil }

// delete implements deleteFunc.
func (b *block) delete(ctx context.Context, mint, maxt int64, matchers ...*labels.Matcher) error {
	if !b.OverlapsClosedInterval(mint, maxt) {
		return nil
	}
	deletion := own.Deletion{Mint: mint, Maxt: maxt, Selectors: [][]*labels.Matcher{matchers}}
	var deleted *blocks.Tombstones
	err := own.DeleteFromBlock(ctx, b.Dir(), []own.Deletion{deletion})
	if err == nil {
		deleted, err = blocks.ReadTombstones(b.Dir())
	}
	switch {
	case err == nil:
		b.deleted.Store(deleted)
	case !durable.IsSystemError(err):
		b.isCorrupt.Store(true)
	}
	return err
}

// window returns the start of the window of b, unless b spans several.
func (b *block) window() (from int64, ok bool) {
	from = WindowOf(b.MinTime())
	return from, from == WindowOf(b.MaxTime()-1)
}

// openBlocks opens the blocks in the directories, removes the unfinished ones, and quarantines those
// that cannot be opened. After an error, the caller must still close the result.
func (db *DB) openBlocks(dirs ...string) (found []*block, _ error) {
	for _, dir := range dirs {
		entries, err := os.ReadDir(dir)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return found, err
		}
		for _, e := range entries {
			path := filepath.Join(dir, e.Name())
			if strings.Contains(e.Name(), durable.TmpSuffix) {
				_ = os.RemoveAll(path) // It is deleted with the store at the latest.
			}
			if _, err := ulid.ParseStrict(e.Name()); err != nil {
				continue
			}
			b, err := openBlock(path)
			if err == nil {
				found = append(found, b)
			} else if !durable.IsSystemError(err) {
				err = db.quarantine(path, err)
			}
			if err != nil {
				return found, err
			}
		}
	}
	return found, nil
}

func closeBlocks(all []*block) (err error) {
	for _, b := range all {
		err = errors.Join(err, b.Close())
	}
	return err
}

// writeBlock adds a block with the samples that from has in a window, if there are any. The samples
// reflect the deletes up to lastDelete. db.upkeep must be held.
func (db *DB) writeBlock(ctx context.Context, from *parts, window int64, lastDelete uint64) error {
	oldest, newest := from.bounds()
	meta := tsdb.BlockMeta{ULID: ulid.Make(), MinTime: max(window, oldest), MaxTime: min(window+Window.Milliseconds(), newest+1)}
	meta.Compaction.SetOutOfOrder() // See isFromTable.
	q, err := from.querier(meta.MinTime, meta.MaxTime-1)
	if err != nil {
		return err
	}
	defer q.Close()
	_, err = db.addBlock(ctx, q, meta, lastDelete)
	return err
}

// addBlock adds a block with the samples of q, if there are any, and returns their number. db.upkeep
// must be held.
func (db *DB) addBlock(ctx context.Context, q storage.Querier, meta tsdb.BlockMeta, lastDelete uint64) (samples uint64, _ error) {
	dir := filepath.Join(db.samplesDir(), meta.ULID.String())
	tmp := dir + durable.TmpSuffix
	defer os.RemoveAll(tmp)
	err := db.WithSpace(ctx, func(ctx context.Context) error {
		err := db.prepareDir()
		if err == nil {
			meta, err = blocks.Write(ctx, tmp, meta, func() storage.SeriesSet { return q.Select(ctx, true, nil, AllSeries) })
		}
		return err
	})
	if err != nil || meta.Stats.NumSamples == 0 {
		return 0, err
	}
	if err := durable.SyncTree(tmp); err != nil {
		return 0, err
	}
	if err := durable.Rename(tmp, dir); err != nil {
		return 0, err
	}
	b, err := openBlock(dir)
	if err != nil {
		return 0, errors.Join(err, durable.RemoveAll(dir)) // No delete would reach it.
	}
	b.lastDelete = lastDelete
	p := *db.parts.Load()
	p.blocks = append(slices.Clip(p.blocks), b)
	db.parts.Store(&p)
	return meta.Stats.NumSamples, nil
}

// prepareDir makes everything durable that a block depends on.
func (db *DB) prepareDir() error {
	if err := db.save(); err != nil {
		return err
	}
	if err := os.MkdirAll(db.samplesDir(), 0o777); err != nil {
		return err
	}
	return syncWithParents(db.opts.Dir, 1)
}

// removeBlocks deletes blocks, and waits for their queriers. db.upkeep must be held.
func (db *DB) removeBlocks(obsolete []*block) error {
	for _, b := range obsolete {
		if err := durable.RemoveAll(b.Dir()); err != nil {
			return err
		}
		db.opening.Lock()
		p := *db.parts.Load()
		p.blocks = slices.DeleteFunc(slices.Clone(p.blocks), func(other *block) bool { return other == b })
		db.parts.Store(&p)
		db.opening.Unlock()
		if err := b.Close(); err != nil {
			return err
		}
	}
	return nil
}

// obsoleteBlocks returns the blocks that are expired or merged.
func obsoleteBlocks(all []*block, mergedFrom, now int64) (obsolete []*block) {
	end, floor := int64(math.MinInt64), replayFloor(all)
	for _, b := range all {
		end = max(end, min(b.MaxTime(), now))
	}
	for _, b := range all {
		isExpired := end-b.MaxTime() >= Retention.Milliseconds()
		isMerged := b.MinTime() >= mergedFrom
		if (isExpired || isMerged) && b.MaxTime() != floor {
			obsolete = append(obsolete, b)
		}
	}
	return obsolete
}

// compact combines the blocks of one window that has ended, because each has an index of all series.
// db.upkeep must be held, and the blocks must reflect the same deletes.
func (db *DB) compact(ctx context.Context) error {
	p := db.parts.Load()
	current := WindowOf(p.tables[0].created.UnixMilli())
	byWindow := map[int64][]*block{}
	for _, b := range p.blocks {
		window, ok := b.window()
		if ok && window < current && b.isFromTable() {
			byWindow[window] = append(byWindow[window], b)
		}
	}
	for window, sources := range byWindow {
		if len(sources) < 2 {
			continue
		}
		var lastDelete uint64
		var bytes int64
		for _, b := range sources {
			lastDelete, bytes = max(lastDelete, b.lastDelete), bytes+b.Size()
		}
		if db.diskBudget().Available() < 2*bytes {
			continue
		}
		if err := db.writeBlock(ctx, &parts{blocks: sources}, window, lastDelete); err != nil {
			return err
		}
		return db.removeBlocks(sources)
	}
	return nil
}

// BlockOf returns the directory of a block that has exactly the samples in a closed range, or "".
func (db *DB) BlockOf(mint, maxt int64) string {
	p := db.parts.Load()
	oldest, newest := (&parts{tables: p.tables}).bounds()
	if oldest <= maxt && mint <= newest {
		return ""
	}
	found := slices.DeleteFunc(slices.Clone(p.blocks), func(b *block) bool { return !b.OverlapsClosedInterval(mint, maxt) })
	if len(found) != 1 || found[0].MinTime() < mint || found[0].MaxTime() > maxt+1 || found[0].deleted.Load().N > 0 {
		return ""
	}
	return found[0].Dir()
}
