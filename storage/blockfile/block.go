// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package blockfile reads the index and the chunks of a TSDB block, so that corruption causes an
// error, and never a wrong result or a crash.
//
// It replaces tsdb.OpenBlock, which has two defects. It verifies the symbol table and the postings
// offset table only once, so a bit that flips later hides series or changes labels. And its results
// point into mapped files, so an unreadable page crashes whichever goroutine uses them.
//
// The readers here follow one rule: copy the bytes, verify the copy, and only then decode it. Series,
// chunks and postings lists have checksums on the disk. Tables and long lists are too large to verify
// for each read, so they are divided into spans with checksums in memory (spans.go). All results are
// on the heap, and stay valid after the block is closed.
//
// On top of these readers, the package queries a time range despite tombstones (blockread*.go), and
// counts samples (samplecount*.go).
package blockfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/internal/fileutil"
)

// ReadError means that a part of an open block is unreadable, or has the wrong checksum or format.
type ReadError struct {
	Dir string
	Err error
}

func (e *ReadError) Error() string { return fmt.Sprintf("block %s: %v", e.Dir, e.Err) }

func (e *ReadError) Unwrap() error { return e.Err }

// Block is an open block. It implements tsdb.BlockReader. Safe for concurrent use.
type Block struct {
	dir        string
	meta       tsdb.BlockMeta
	size       int64
	onError    func()
	indexFile  *fileutil.MappedFile
	index      *Index
	segments   []*fileutil.MappedFile
	tombstones tombstones.Reader

	mu      sync.RWMutex // Guards closing.
	closing bool
	readers sync.WaitGroup
}

// Open opens the block in dir, and verifies the tables of its index.
func Open(dir string) (*Block, error) { return OpenReporting(dir, func() {}) }

// OpenReporting is like Open. The readers call onError for each ReadError, even if their caller
// ignores it. onError must not block.
func OpenReporting(dir string, onError func()) (*Block, error) {
	b := &Block{dir: dir, onError: onError}
	if err := b.open(); err != nil {
		return nil, errors.Join(err, b.Close())
	}
	return b, nil
}

func (b *Block) open() error {
	meta, err := os.ReadFile(filepath.Join(b.dir, "meta.json"))
	if err != nil {
		return err
	}
	if err := json.Unmarshal(meta, &b.meta); err != nil {
		return fmt.Errorf("meta.json: %w", err)
	}
	if b.meta.Version != 1 {
		return fmt.Errorf("unexpected meta file version %d", b.meta.Version)
	}
	if err := b.openSegments(); err != nil {
		return err
	}
	b.indexFile, err = fileutil.OpenMapped(filepath.Join(b.dir, "index"))
	if err != nil {
		return err
	}
	b.index, err = NewIndex(b.indexFile, IndexOptions{OnError: b.fail})
	if err != nil {
		return err
	}
	b.tombstones, b.size, err = tombstones.ReadTombstones(b.dir)
	b.size += int64(len(meta))
	for _, f := range b.files() {
		b.size += f.Size()
	}
	return err
}

func (b *Block) files() []*fileutil.MappedFile {
	if b.indexFile == nil {
		return b.segments
	}
	return append([]*fileutil.MappedFile{b.indexFile}, b.segments...)
}

func (b *Block) fail(err error) error {
	b.onError()
	return &ReadError{b.dir, err}
}

// Dir returns the directory of the block.
func (b *Block) Dir() string { return b.dir }

// Meta implements tsdb.BlockReader.
func (b *Block) Meta() tsdb.BlockMeta { return b.meta }

// Size implements tsdb.BlockReader.
func (b *Block) Size() int64 { return b.size }

// MinTime returns the start of the block's time range.
func (b *Block) MinTime() int64 { return b.meta.MinTime }

// MaxTime returns the exclusive end of the block's time range.
func (b *Block) MaxTime() int64 { return b.meta.MaxTime }

// OverlapsClosedInterval reports whether the block overlaps [mint, maxt].
func (b *Block) OverlapsClosedInterval(mint, maxt int64) bool {
	return b.meta.MinTime <= maxt && mint < b.meta.MaxTime
}

// IndexSizes returns the size of the index, and those of its two tables.
func (b *Block) IndexSizes() (total, symbolTable, postingsTable int64) {
	x := b.index
	return x.file.Size(), int64(x.toc.Series - x.toc.Symbols), x.file.Size() - int64(x.toc.PostingsTable)
}

// beginRead keeps the files mapped until b.readers.Done is called.
func (b *Block) beginRead() error {
	b.mu.RLock()
	defer b.mu.RUnlock()
	if b.closing {
		return tsdb.ErrClosing
	}
	b.readers.Add(1)
	return nil
}

// IndexReader is an Index that keeps its block open.
type IndexReader struct {
	*Index
	block *Block
}

// Close implements tsdb.IndexReader.
func (r IndexReader) Close() error {
	r.block.readers.Done()
	return nil
}

// OpenIndex is like Index, but returns the concrete type.
func (b *Block) OpenIndex() (IndexReader, error) { return IndexReader{b.index, b}, b.beginRead() }

// Index implements tsdb.BlockReader.
func (b *Block) Index() (tsdb.IndexReader, error) { return b.OpenIndex() }

// Chunks implements tsdb.BlockReader.
func (b *Block) Chunks() (tsdb.ChunkReader, error) { return chunkReader{b}, b.beginRead() }

// Tombstones implements tsdb.BlockReader. They are in memory, so closing them does nothing.
func (b *Block) Tombstones() (tombstones.Reader, error) { return b.tombstones, nil }

// ReleasePages removes the block's files from the resident memory of the process.
func (b *Block) ReleasePages() (err error) {
	if b.beginRead() != nil {
		return nil // Close releases them.
	}
	defer b.readers.Done()
	for _, f := range b.files() {
		err = errors.Join(err, f.ReleasePages())
	}
	return err
}

// Close waits until all readers are closed, and unmaps the files.
func (b *Block) Close() (err error) {
	b.mu.Lock()
	b.closing = true
	b.mu.Unlock()
	b.readers.Wait()
	for _, f := range b.files() {
		err = errors.Join(err, f.Close())
	}
	return err
}
