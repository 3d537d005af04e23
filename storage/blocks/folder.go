// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Folder manages the directory of a node's live blocks, with one subdirectory per block. It starts
// out empty, because the blocks that must survive a restart are hard-linked into snapshots. Safe
// for concurrent use.
type Folder struct {
	dir     string
	logger  *slog.Logger
	metrics *tsdb.CompactorMetrics
	onDisk  func()                   // Test hook, called before files are created or read.
	floats  func() chunkenc.Encoding // Returns the float encoding for new blocks.
	onError func(*Block)
	pool    chunkenc.Pool
	// dirSeq makes directory names unique, because a block may be linked again while its previous
	// copy still has readers.
	dirSeq atomic.Uint64

	labelCaches labelCaches
	valueSpans  valueSpanCache

	mu       sync.Mutex // mu guards the fields below.
	closed   bool
	removals sync.WaitGroup
	opened   map[string]bool // See Dirs.
}

// OpenFolder deletes the contents of dir and returns a Folder for it. onDisk is called before files
// are created or read. floats is called before each block is written, and returns the float
// encoding to use. onError is called for each failed read of an open block, and must not block.
func OpenFolder(
	dir string, m *tsdb.CompactorMetrics, logger *slog.Logger, onDisk func(), floats func() chunkenc.Encoding, onError func(*Block),
) (*Folder, error) {
	if err := os.RemoveAll(dir); err != nil {
		return nil, fmt.Errorf("empty block directory: %w", err)
	}
	f := &Folder{dir: dir, logger: logger, metrics: m, onDisk: onDisk, floats: floats, onError: onError, pool: chunkenc.NewPool(), opened: map[string]bool{}}
	return f, os.MkdirAll(dir, 0o777)
}

// Block is an open, immutable block in a Folder. It is reference counted with Pin and Unpin.
type Block struct {
	*blockfile.Block
	Files Files
	// Ended, if set, is called after the last Unpin, before the block is removed.
	Ended func() error

	folder     *Folder
	pins       atomic.Int32
	removed    atomic.Bool
	seriesList atomic.Pointer[seriesList]
	names      seriesutil.NameCache
}

// Pin increments the reference count, which keeps the block open and on disk.
func (b *Block) Pin() { b.pins.Add(1) }

// Unpin decrements the reference count. When the count reaches zero, the block is closed and
// deleted in the background, because closing waits for its readers.
func (b *Block) Unpin() {
	if b.pins.Add(-1) > 0 {
		return
	}
	f := b.folder
	f.mu.Lock()
	closed := f.closed
	if !closed {
		f.removals.Go(b.remove)
	}
	f.mu.Unlock()
	if closed {
		b.remove()
	}
}

func (b *Block) remove() {
	b.folder.labelCaches.drop(b.Dir())
	var err error
	if b.Ended != nil {
		err = b.Ended()
	}
	err = errors.Join(err, b.Close())
	b.removed.Store(true)
	if err := errors.Join(err, os.RemoveAll(b.Dir())); err != nil {
		b.folder.logger.Warn("Failed to remove an obsolete block", "block", b.Dir(), "err", err)
		return
	}
	b.folder.mu.Lock()
	defer b.folder.mu.Unlock()
	delete(b.folder.opened, b.Dir())
}

// Removed reports whether the block is closed, so that its files may be gone.
func (b *Block) Removed() bool { return b.removed.Load() }

// Dirs returns the directories of the blocks that have been opened and are still on the disk. That
// includes those whose removal is waiting for a reader, or has failed.
func (f *Folder) Dirs() []string {
	f.mu.Lock()
	dirs := slices.Sorted(maps.Keys(f.opened))
	f.mu.Unlock()
	return slices.DeleteFunc(dirs, func(dir string) bool {
		_, err := os.Stat(dir)
		return errors.Is(err, os.ErrNotExist)
	})
}

// Close waits for pending block removals to finish.
func (f *Folder) Close() {
	f.mu.Lock()
	f.closed = true
	f.mu.Unlock()
	f.removals.Wait()
}

// Link hard-links the block x, except for its tombstones, from the parent directory from into the
// folder, and opens it. The returned block is pinned for the caller.
func (f *Folder) Link(from string, x Files) (*Block, error) {
	f.onDisk()
	dir := filepath.Join(f.dir, fmt.Sprintf("%s-%d", x.ULID, f.dirSeq.Add(1)))
	own := x.withoutTombstones()
	if err := own.link(x.Dir(from), dir); err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return f.open(dir, own)
}

// Make writes a block into the folder, as Write does, and opens it. The returned block is pinned
// for the caller. It is nil if there are no samples.
func (f *Folder) Make(ctx context.Context, m tsdb.BlockMeta, pos uint64, size int64, from ...tsdb.BlockReader) (*Block, error) {
	x, err := f.Write(ctx, f.dir, m, size, from...)
	x.Pos = pos
	return f.openWritten(x, err)
}

// MakeCompacted is like Make, but compacts existing blocks, as Compact does.
func (f *Folder) MakeCompacted(ctx context.Context, from ...Source) (*Block, error) {
	return f.openWritten(f.Compact(ctx, f.dir, from...))
}

// MakeSplit is like MakeCompacted, but splits one block at the given times, which must be sorted and
// lie within the block.
func (f *Folder) MakeSplit(ctx context.Context, from Source, at []int64) (parts []*Block, _ error) {
	start := from.MinTime()
	for _, end := range append(slices.Clip(at), from.MaxTime()) {
		size := int64(float64(from.Size()) * float64(end-start) / float64(from.MaxTime()-from.MinTime()))
		// The parts do not inherit the compaction sources, or Thanos would take them for duplicates.
		b, err := f.Make(ctx, tsdb.BlockMeta{MinTime: start, MaxTime: end}, from.Files.Pos, size, from)
		if err != nil {
			for _, b := range parts {
				b.Unpin()
			}
			return nil, err
		}
		if start = end; b != nil {
			parts = append(parts, b)
		}
	}
	return parts, nil
}

func (f *Folder) openWritten(x Files, err error) (*Block, error) {
	if err != nil || len(x.Files) == 0 {
		return nil, err
	}
	return f.open(x.Dir(f.dir), x)
}

// open opens the block in dir. On failure it removes dir.
func (f *Folder) open(dir string, x Files) (*Block, error) {
	out := &Block{folder: f}
	b, err := blockfile.OpenReporting(dir, func() { f.onError(out) })
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open block %s: %w", dir, err), os.RemoveAll(dir))
	}
	x.MinTime, x.MaxTime = b.MinTime(), b.MaxTime() // Version 1 manifests do not record the time range.
	WritePosition(dir, x.Pos)
	out.Block, out.Files = b, x
	out.Pin()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.opened[dir] = true
	return out, nil
}
