// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/fileutil"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// block is a block in the bucket. The parts of its index that every query needs, the symbol table
// and the postings offset table, are kept in a local file that survives restarts. Thanos calls this
// the index header. Everything else is read through the page cache.
type block struct {
	id     ulid.ULID
	store  *Store
	cache  *Cache
	budget *prefetchBudget
	header string // path of the index header file
	index  *Object
	chunks []*Object

	mu      sync.Mutex // guards the fields below; not held while waiting for the bucket
	users   int
	used    time.Time
	opened  *openIndex   // nil until a query needs it
	opening *openAttempt // nil unless a query is opening the index
}

// openAttempt is one query's attempt to open an index.
type openAttempt struct {
	done chan struct{} // closed after err is set
	err  error         // nil if that query was canceled, so that another one takes over
}

// openIndex is the index reader that all queries of a block share.
type openIndex struct {
	*blockfile.Index
	data *indexBytes
	// outdated is set once the header has failed a read. The next open verifies it again, and replaces it.
	outdated atomic.Bool
}

func newBlock(s *Store, of bucket.Block) *block {
	id := of.ULID.String()
	b := &block{id: of.ULID, store: s, cache: s.pages, budget: &s.budget, header: filepath.Join(s.headers(), id)}
	objects := objectsOf(of)
	if len(objects) > 0 {
		b.index, b.chunks = objects[0], objects[1:]
	}
	return b
}

// objectsOf returns the index of a block, followed by its chunk segments.
func objectsOf(b bucket.Block) (out []*Object) {
	for i, size := range b.Sizes {
		name := bucket.IndexFile
		if i > 0 {
			name = bucket.SegmentFile(i)
		}
		out = append(out, newObject(path.Join(b.ULID.String(), name), size))
	}
	return out
}

// acquire opens the index if necessary and returns it. The caller must call release afterwards.
// Concurrent callers share one attempt, so that they do not fail one after another in an outage.
func (b *block) acquire(ctx context.Context) (*openIndex, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for b.opened == nil {
		step := b.awaitOpenLocked
		if b.opening == nil {
			step = b.attemptOpenLocked
		}
		if err := step(ctx); err != nil {
			return nil, fmt.Errorf("block %s: %w", b.id, err)
		}
	}
	b.users++
	b.used = time.Now()
	return b.opened, nil
}

// attemptOpenLocked opens the index. It releases b.mu meanwhile.
func (b *block) attemptOpenLocked(ctx context.Context) error {
	a := &openAttempt{done: make(chan struct{})}
	defer close(a.done)
	b.opening = a
	b.mu.Unlock()
	opened, err := b.open(ctx)
	b.mu.Lock()
	b.opened, b.opening = opened, nil
	if ctx.Err() == nil {
		a.err = err
	}
	return err
}

// awaitOpenLocked waits for the attempt of another query. It releases b.mu meanwhile.
func (b *block) awaitOpenLocked(ctx context.Context) error {
	a := b.opening
	b.mu.Unlock()
	defer b.mu.Lock()
	select {
	case <-a.done:
		return a.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (b *block) release() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.users--; b.users == 0 {
		b.opened.data.window.reset()
		if b.opened.data.inMemory || b.opened.outdated.Load() {
			b.close()
		}
	}
}

func (b *block) lastUse() time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used
}

// close closes the index but keeps the header file for the next process. The block must not be in
// use.
func (b *block) close() {
	if b.opened != nil {
		_ = b.opened.data.header.Close()
		b.opened = nil
	}
}

// closeIfIdle frees the memory of the index if no query has opened the block since the given time.
func (b *block) closeIfIdle(since time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.users == 0 && b.used.Before(since) {
		b.close()
	}
}

// drop closes the index and deletes the header file. It returns false and does nothing if the block
// is in use.
func (b *block) drop() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.users > 0 || b.opening != nil {
		return false
	}
	b.close()
	_ = os.Remove(b.header)
	return true
}

// open opens the index, after downloading the header if there is no local copy.
func (b *block) open(ctx context.Context) (_ *openIndex, err error) {
	if b.index == nil || b.index.Size < blockfile.TOCSize {
		return nil, fmt.Errorf("%w: its index was missing when the bucket was last listed", ErrCorrupt)
	}
	for attempt := range 2 { // If the local copy is corrupt, download the header again.
		x := &indexBytes{window: newWindow(b.cache, b.index, indexPages)}
		info, statErr := os.Stat(b.header)
		if statErr == nil && info.Size() == b.index.Size && attempt == 0 {
			x.header, err = fileutil.OpenMapped(b.header)
		} else {
			err = b.fetchHeader(ctx, x)
		}
		if err != nil {
			return nil, err
		}
		var opened *openIndex
		if opened, err = x.open(); err == nil {
			return opened, nil
		}
		err = errors.Join(fmt.Errorf("%w: %w", ErrCorrupt, err), x.header.Close())
	}
	return nil, err
}

// fetchHeader downloads and maps the header. If the disk budget has no space for it, the header is
// kept in memory, so that a read neither stops writes nor fails on a low disk.
func (b *block) fetchHeader(ctx context.Context, x *indexBytes) (err error) {
	defer x.reset()
	if err := x.fetchTOC(ctx, b.budget); err != nil {
		return err
	}
	const padding = 3 * 4096 // The two parts have three ends that may not fill a file system block.
	bytes := x.symbols + x.object.Size - x.tables + padding
	defer func() {
		if err != nil && ctx.Err() != nil {
			b.store.downloads.interrupted()
		}
	}()
	end, err := b.store.downloads.begin(ctx, bytes)
	if err != nil {
		return err
	}
	defer end()
	space, fits := b.store.Disk.ReserveToCache(bytes)
	if !fits {
		if err := readbudget.Reserve(ctx, bytes); err != nil {
			return err
		}
		return x.loadHeader(ctx, b.store)
	}
	defer space.Release()
	if err := x.writeHeader(ctx, b.header, b.store); err != nil {
		return err
	}
	b.store.headerBytes.Add(bytes)
	x.header, err = fileutil.OpenMapped(b.header)
	return err
}

// anonymousHeader is a header in an anonymous mapping.
type anonymousHeader []byte

// ReadAt implements io.ReaderAt for ranges within h.
func (h anonymousHeader) ReadAt(p []byte, off int64) (int, error) { return copy(p, h[off:]), nil }

// WriteAt implements io.WriterAt for ranges within h.
func (h anonymousHeader) WriteAt(p []byte, off int64) (int, error) { return copy(h[off:], p), nil }

// Close unmaps h.
func (h anonymousHeader) Close() error { return syscall.Munmap(h) }

// header is a sparse copy of an index.
type header interface {
	io.ReaderAt
	io.Closer
}

// indexBytes implements blockfile.File for a whole index. It serves ranges from the header where
// possible, and from the page cache otherwise.
type indexBytes struct {
	*window
	symbols, tables int64 // The header covers the offsets before symbols and from tables on.
	header          header
	inMemory        bool // The header has no file, and is freed after its last query.
}

// open verifies all checksums in the header, and returns the reader of the index.
func (x *indexBytes) open() (_ *openIndex, err error) {
	toc := make([]byte, blockfile.TOCSize)
	if _, err := x.header.ReadAt(toc, x.Size()-blockfile.TOCSize); err != nil {
		return nil, err
	}
	if err := x.parseTOC(toc); err != nil {
		return nil, err
	}
	opened := &openIndex{data: x}
	opened.Index, err = blockfile.NewIndex(x, blockfile.IndexOptions{Remote: true, OnError: func(err error) error {
		if errors.Is(err, blockfile.ErrChanged) {
			opened.outdated.Store(true)
		}
		return err
	}})
	return opened, err
}

// Size implements blockfile.File.
func (x *indexBytes) Size() int64 { return x.object.Size }

// ReadAt implements io.ReaderAt for ranges within the index.
func (x *indexBytes) ReadAt(p []byte, start int64) (int, error) {
	end := start + int64(len(p))
	if end <= x.symbols || start >= x.tables {
		return x.header.ReadAt(p, start)
	}
	// The cache applies its own timeout.
	data, err := x.bytes(context.Background(), start, end)
	return copy(p, data), err
}

// parseTOC verifies the table of contents and sets the bounds of the header from it.
func (x *indexBytes) parseTOC(toc []byte) error {
	t, err := blockfile.ParseTOC(toc)
	if err != nil {
		return err
	}
	x.symbols, x.tables = int64(t.Series), int64(t.PostingsTable)
	if x.symbols < 0 || x.symbols > x.tables || x.tables > x.object.Size {
		return errors.New("invalid table of contents in index")
	}
	return nil
}

// fetchTOC downloads the table of contents and sets the bounds of the header.
func (x *indexBytes) fetchTOC(ctx context.Context, budget *prefetchBudget) error {
	ends := []int{0, int((x.object.Size - 1) / PageSize)}
	// A query reads most of a small index anyway, and a request costs more than a few extra pages.
	if ends[1] < min(smallIndex, budget.share()) {
		ends = pageRange(0, ends[1])
	}
	if err := x.cache.Fetch(ctx, x.object, ends); err != nil {
		return err
	}
	toc, err := x.bytes(ctx, x.object.Size-blockfile.TOCSize, x.object.Size)
	if err != nil {
		return err
	}
	if err := x.parseTOC(toc); err != nil {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return nil
}

// loadHeader downloads the header into an anonymous mapping, whose untouched pages take no memory.
func (x *indexBytes) loadHeader(ctx context.Context, s *Store) error {
	const flags = syscall.MAP_ANON | syscall.MAP_PRIVATE | syscall.MAP_NORESERVE
	data, err := syscall.Mmap(-1, 0, int(x.object.Size), syscall.PROT_READ|syscall.PROT_WRITE, flags)
	if err != nil {
		return os.NewSyscallError("mmap", err)
	}
	if err := x.copyHeader(ctx, anonymousHeader(data), s); err != nil {
		return errors.Join(err, syscall.Munmap(data))
	}
	x.header, x.inMemory = anonymousHeader(data), true
	return nil
}

// writeHeader downloads the header into a sparse file.
func (x *indexBytes) writeHeader(ctx context.Context, name string, s *Store) error {
	f, err := os.Create(name + durable.TmpSuffix)
	if err != nil {
		return err
	}
	err = f.Truncate(x.object.Size)
	if err == nil {
		err = x.copyHeader(ctx, f, s)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return os.Rename(f.Name(), name)
}

func (x *indexBytes) copyHeader(ctx context.Context, to io.WriterAt, s *Store) error {
	if err := x.download(ctx, to, 0, x.symbols, s); err != nil {
		return err
	}
	return x.download(ctx, to, x.tables, x.object.Size, s)
}

// download copies the bytes in [start, end) to the same offsets of f.
func (x *indexBytes) download(ctx context.Context, f io.WriterAt, start, end int64, s *Store) error {
	last, fetched := int((end-1)/PageSize), -1
	for n := int(start / PageSize); n <= last; n++ {
		if n > fetched {
			memoryShare := headerPagesInFlight / min(int(s.downloads.running.Load()), maxConcurrentBlocks)
			fetched = min(last, n+min(s.budget.batchPages(), memoryShare)-1)
			if err := x.cache.Fetch(ctx, x.object, pageRange(n, fetched)); err != nil {
				return err
			}
		}
		data, err := x.cache.Read(ctx, x.object, n)
		if err != nil {
			return err
		}
		at := int64(n) * PageSize
		if _, err := f.WriteAt(data[max(0, start-at):min(int64(len(data)), end-at)], max(start, at)); err != nil {
			return err
		}
	}
	return nil
}

const (
	// headerPagesInFlight limits the memory of the header downloads.
	headerPagesInFlight = 1024
	// smallIndex is the size, in pages, up to which an index is fetched whole.
	smallIndex = 16
)
