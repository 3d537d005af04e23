// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package cold serves queries from the blocks in long-term storage. It runs TSDB's own index reader
// on top of an on-disk page cache, so a query fetches only the parts of a block that it needs.
//
// The cache directory contains:
//
//	<dir>/pages, <dir>/index  the page cache; see package pages
//	<dir>/headers/<ULID>      the index header of each block that has been queried
package cold

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/history/pages"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

const (
	// Index headers may use up to 1/headerShare of the cache size.
	headerShare = 4
	// reservedDiskSpace is the free disk space that the cache leaves for local storage. When the
	// disk is nearly full, Tidy empties the page cache.
	reservedDiskSpace = 1 << 30
	// idleTimeout is how long the index of a block stays in memory after the last query.
	idleTimeout = 15 * time.Minute
	// blockDir is the name pattern of the temporary directories in which blocks are built.
	blockDir = "block-*"
)

// Options configure a Store.
type Options struct {
	Bucket pages.Bucket
	Dir    string
	Bytes  int64 // maximum total size of the files in Dir
	// Room reports whether the disk would still have enough free space after using the given number
	// of additional bytes. If it is nil, free space is not checked.
	Room       func(bytes int64) bool
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Store reads blocks from object storage through a local cache. It is safe for concurrent use.
type Store struct {
	Options
	pages  *pages.Cache
	budget prefetchBudget

	mu     sync.Mutex // guards blocks
	blocks map[ulid.ULID]*block
}

// Open opens the Store in o.Dir, and reuses the cache that an earlier process left there.
func Open(o Options) (*Store, error) {
	if o.Room == nil {
		o.Room = func(int64) bool { return true }
	}
	s := &Store{Options: o, blocks: map[ulid.ULID]*block{}}
	if err := os.MkdirAll(s.headers(), 0o777); err != nil {
		return nil, err
	}
	var err error
	s.pages, err = pages.Open(pages.Options{
		Bucket: o.Bucket, Dir: o.Dir, Bytes: o.Bytes - o.Bytes/headerShare, Logger: o.Logger, Registerer: o.Registerer,
		Room: func() bool { return o.Room(reservedDiskSpace) },
	})
	s.budget.cache = s.pages
	// Remove temporary blocks left by a crash. Glob only fails for a malformed pattern.
	left, _ := filepath.Glob(filepath.Join(o.Dir, blockDir))
	for _, dir := range left {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	return s, err
}

func (s *Store) headers() string { return filepath.Join(s.Dir, "headers") }

// Close closes the Store. All queries must have finished.
func (s *Store) Close() error {
	for _, b := range s.blocks {
		b.close()
	}
	return s.pages.Close()
}

func (s *Store) block(of catalog.Block) *block {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.blocks[of.ULID]
	if b == nil || b.index == nil { // A block without an index may have been repaired since.
		b = newBlock(&s.budget, s.headers(), of)
		s.blocks[of.ULID] = b
	}
	return b
}

// Tidy closes idle blocks, deletes the index headers of blocks that have left the catalog, and
// evicts headers that exceed their share of the cache. If the disk is nearly full, it also empties
// the page cache.
func (s *Store) Tidy(c catalog.Catalog) {
	wanted := map[string]bool{}
	for _, b := range c.Blocks {
		wanted[b.ULID.String()] = true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, b := range s.blocks {
		b.closeIfIdle(time.Now().Add(-idleTimeout))
		if !wanted[id.String()] && b.drop() {
			delete(s.blocks, id)
		}
	}
	es, err := os.ReadDir(s.headers())
	for _, e := range es {
		// The temporary file of a known block may be a download in progress.
		if id, e2 := ulid.ParseStrict(strings.TrimSuffix(e.Name(), durable.TmpSuffix)); e2 != nil || !wanted[e.Name()] && s.blocks[id] == nil {
			err = errors.Join(err, os.Remove(filepath.Join(s.headers(), e.Name())))
		}
	}
	if !s.Room(0) {
		s.Logger.Warn("Disk is nearly full; clearing the object storage query cache")
		err = errors.Join(err, s.pages.Clear())
	}
	err = errors.Join(err, s.evictHeadersLocked())
	if err != nil {
		s.Logger.Warn("Failed to clean up the object storage query cache", "err", err)
	}
}

// evictHeadersLocked deletes the least recently used headers while they exceed their share.
func (s *Store) evictHeadersLocked() error {
	type header struct {
		name  string
		bytes int64
		used  time.Time
		block *block // nil if only an earlier process has used the header
	}
	var all []header
	var total int64
	entries, err := os.ReadDir(s.headers())
	for _, e := range entries {
		id, parseErr := ulid.ParseStrict(e.Name())
		info, statErr := e.Info()
		if parseErr != nil || statErr != nil {
			continue // A download in progress.
		}
		h := header{e.Name(), allocatedBytes(info), info.ModTime(), s.blocks[id]}
		if h.block != nil {
			h.used = h.block.lastUse()
		}
		all, total = append(all, h), total+h.bytes
	}
	slices.SortFunc(all, func(a, b header) int { return a.used.Compare(b.used) })
	for _, h := range all {
		if total <= s.Bytes/headerShare {
			break
		}
		if h.block == nil {
			err = errors.Join(err, os.Remove(filepath.Join(s.headers(), h.name)))
		} else if !h.block.drop() {
			continue
		}
		total -= h.bytes
	}
	return err
}

// allocatedBytes returns the disk space of a file, which is less than its size if it is sparse.
func allocatedBytes(info os.FileInfo) int64 {
	const statBlockSize = 512
	return info.Sys().(*syscall.Stat_t).Blocks * statBlockSize
}
