// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package store serves queries from the blocks in long-term storage. It runs TSDB's own index
// reader on top of an on-disk page cache, so a query fetches only the parts of a block that it
// needs.
//
// The cache directory contains:
//
//	<dir>/pages, <dir>/index  the page cache; see pages*.go
//	<dir>/headers/<ULID>      the index header of each block that has been queried
//
// After a query has timed out while downloading index headers, the node keeps all headers for 15
// minutes, even beyond the cache size, unless it needs the disk space. Each repetition of the query
// therefore gets further. If the headers of a query do not fit on the disk, they count toward its
// memory limit.
//
// A query whose chunks do not fit into the cache downloads them again for each selector.
//
// If the bucket does not respond at all, the first query times out after 30 seconds, and later
// queries fail within a second. Until a new cluster has listed its bucket, queries for older times
// carry a warning, and remote reads fail. The same applies while a block's meta.json is invalid,
// unless its external labels are intact and name another cluster.
//
// The cache needs about 32 MiB for each block and selector that is being read, or queries get
// slower. The index headers, which list all label values, get a quarter of it. These sizes for ten
// million series are extrapolated from blocks of 100,000:
//
//	Series                                 One header  A year  Cache that keeps them
//	5,000 targets with short labels        0.3 MB      60 MB   the default
//	100,000 containers with long IDs       55 MB       10 GB   40 GB
//	the same, if all are replaced daily    165 MB      30 GB   120 GB
//
// During an outage of the bucket, a query that starts before the oldest local sample fails. A later
// query that overlaps foreign or imported blocks returns the local samples with a warning, and so
// does a label or series request without a time range. Remote read and the Store API fail in all
// these cases. A node that lacks --objstore.config-file behaves in the same way.
//
// Without a cache, a query that needs the bucket returns the local samples with a warning. Remote
// read, the Store API, rules and console templates fail instead.
package store

import (
	"errors"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

const (
	// Index headers may use up to 1/headerShare of the cache size. Only those of running queries can
	// exceed it, and those that wait for the retry of a query; see headerDownloads.
	headerShare = 4
	// reservedDiskSpace is the free disk space that the cache leaves for local storage. When the
	// disk is nearly full, Tidy empties the cache.
	reservedDiskSpace = 1 << 30
	// idleTimeout is how long the index of a block stays in memory after the last query.
	idleTimeout = 15 * time.Minute
	// blockDir is the name pattern of the temporary directories in which blocks are built.
	blockDir = "block-*"
)

// Options configure a Store.
type Options struct {
	Bucket Bucket
	Dir    string
	Bytes  int64 // maximum total size of the files in Dir
	// Room reports whether the disk would still have enough free space after using the given number
	// of additional bytes. If it is nil, free space is not checked.
	Room func(bytes int64) bool
	// Disk grants the space for index headers, and clears the cache when it needs space. It may be nil.
	Disk       *diskbudget.Budget
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Store reads blocks from object storage through a local cache. It is safe for concurrent use.
type Store struct {
	Options
	pages     *Cache
	budget    prefetchBudget
	downloads *headerDownloads
	// headerBytes is the disk space of the header files. Downloads add an estimate, which
	// evictHeadersLocked corrects.
	headerBytes atomic.Int64

	mu     sync.Mutex // guards blocks
	blocks map[ulid.ULID]*block
}

// Open opens the Store in o.Dir, and reuses the cache that an earlier process left there.
func Open(o Options) (*Store, error) {
	if o.Room == nil {
		o.Room = func(int64) bool { return true }
	}
	s := &Store{Options: o, blocks: map[ulid.ULID]*block{}, downloads: newHeaderDownloads(o.Bytes / headerShare)}
	if err := os.MkdirAll(s.headers(), 0o777); err != nil {
		return nil, err
	}
	var err error
	s.pages, err = openCache(CacheOptions{
		Bucket: o.Bucket, Dir: o.Dir, Bytes: o.Bytes - o.Bytes/headerShare, Logger: o.Logger, Registerer: o.Registerer,
		Room: func() bool { return o.Room(reservedDiskSpace) }, OtherBytes: s.headerBytes.Load,
	})
	if err != nil {
		return nil, err
	}
	s.budget.cache = s.pages
	// Remove temporary files left by a crash. Glob only fails for a malformed pattern.
	left, _ := filepath.Glob(filepath.Join(o.Dir, blockDir))
	downloads, _ := filepath.Glob(filepath.Join(s.headers(), "*"+durable.TmpSuffix))
	for _, dir := range slices.Concat(left, downloads) {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	s.evictHeaders(s.Bytes / headerShare)
	o.Disk.SetCache(diskbudget.Cache{Bytes: s.usedBytes, Clear: s.clear})
	return s, err
}

func (s *Store) headers() string { return filepath.Join(s.Dir, "headers") }

// Close closes the Store. All queries must have finished.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.blocks {
		b.close()
	}
	return s.pages.Close()
}

func (s *Store) block(of bucket.Block) *block {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.blocks[of.ULID]
	if b == nil || b.index == nil { // A block without an index may have been repaired since.
		b = newBlock(s, of)
		s.blocks[of.ULID] = b
	}
	return b
}

// Tidy closes idle blocks, deletes the index headers and pages of blocks that have left the
// catalog, and evicts headers that exceed their share of the cache. If the disk is nearly full, it
// also empties the cache.
func (s *Store) Tidy(c bucket.Catalog) {
	if s.usedBytes() > 0 && !s.Room(0) {
		s.clear()
	}
	wanted := map[string]bool{}
	var objects []*Object
	for _, b := range c.Blocks {
		wanted[b.ULID.String()] = true
		objects = append(objects, objectsOf(b)...)
	}
	s.logCleanupError(s.pages.Retain(objects))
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
	s.logCleanupError(errors.Join(err, s.evictHeadersLocked(s.headerLimit())))
}

func (s *Store) logCleanupError(err error) {
	if err != nil {
		s.Logger.Warn("Failed to clean up the object storage query cache", "err", err)
	}
}

func (s *Store) usedBytes() int64 { return s.pages.UsedBytes() + s.headerBytes.Load() }

// clear deletes all pages, and the headers that no query is using.
func (s *Store) clear() {
	before := s.usedBytes()
	s.evictHeaders(0)
	s.logCleanupError(s.pages.Clear())
	freed := before - s.usedBytes()
	if freed > 0 {
		s.Logger.Info("Cleared the object storage query cache to free disk space", "bytes", freed)
	}
}

// trimHeaders enforces the share of the headers after a query has released its blocks.
func (s *Store) trimHeaders() {
	limit := s.headerLimit()
	if s.headerBytes.Load() > limit {
		s.evictHeaders(limit)
	}
}

// headerLimit returns the disk space that the headers may keep. The disk budget can still clear them.
func (s *Store) headerLimit() int64 {
	if s.downloads.awaitRetry() {
		return math.MaxInt64
	}
	return s.Bytes / headerShare
}

func (s *Store) evictHeaders(limit int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.logCleanupError(s.evictHeadersLocked(limit))
}

// evictHeadersLocked deletes the least recently used headers while they exceed limit bytes.
func (s *Store) evictHeadersLocked(limit int64) error {
	type header struct {
		name  string
		bytes int64
		used  time.Time
		block *block // nil if only an earlier process has used the header
	}
	var all []header
	var total int64
	estimate := s.headerBytes.Load()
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
		if total <= limit {
			break
		}
		if h.block == nil {
			err = errors.Join(err, os.Remove(filepath.Join(s.headers(), h.name)))
		} else if !h.block.drop() {
			continue
		}
		total -= h.bytes
	}
	s.headerBytes.Add(total - estimate) // Keeps the downloads that have finished meanwhile.
	return err
}

// allocatedBytes returns the disk space of a file, which is less than its size if it is sparse.
func allocatedBytes(info os.FileInfo) int64 {
	const statBlockSize = 512
	return info.Sys().(*syscall.Stat_t).Blocks * statBlockSize
}
