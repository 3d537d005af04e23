// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package cold answers queries from the blocks in the object storage, by TSDB's own index reader over a cache of pages on this disk.
//
//	<dir>/pages, <dir>/index   see package pages
//	<dir>/headers/<ULID>       what every query of a block needs of its index
package cold

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/history/pages"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

const (
	// headerShare is the part of the room that headers take at most.
	headerShare = 4
	// spare is how much room the cache leaves to the samples of the node. It gives all back when there is none.
	spare = 1 << 30
	// blockDir is the pattern of directories in which blocks are written.
	blockDir = "block-*"
)

// Options of a Store.
type Options struct {
	Bucket pages.Bucket
	Dir    string
	Bytes  int64 // of the files in Dir
	// Room tells whether the disk still has room when bytes more are taken; nil: it has.
	Room       func(bytes int64) bool
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Store reads blocks of the object storage. Goroutine-safe.
type Store struct {
	Options
	pages *pages.Cache

	mu     sync.Mutex // protects the following
	blocks map[ulid.ULID]*block
}

// Open uses what an earlier process has left in o.Dir.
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
		Room: func() bool { return o.Room(spare) },
	})
	left, _ := filepath.Glob(filepath.Join(o.Dir, blockDir)) // of a process that has ended suddenly; the pattern is right
	for _, dir := range left {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	return s, err
}

func (s *Store) headers() string { return filepath.Join(s.Dir, "headers") }

// Close follows the end of all queries.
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
		b = newBlock(s.pages, s.headers(), of)
		s.blocks[of.ULID] = b
	}
	return b
}

// Tidy removes headers of blocks that are not in the catalog any more, and those that were not used for the longest time when all take too much room.
func (s *Store) Tidy(c catalog.Catalog) {
	wanted := map[string]bool{}
	for _, b := range c.Blocks {
		wanted[b.ULID.String()] = true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, b := range s.blocks {
		if !wanted[id.String()] && b.drop() {
			delete(s.blocks, id)
		}
	}
	es, err := os.ReadDir(s.headers())
	for _, e := range es {
		if id, e2 := ulid.ParseStrict(e.Name()); e2 != nil || !wanted[e.Name()] && s.blocks[id] == nil {
			err = errors.Join(err, os.Remove(filepath.Join(s.headers(), e.Name())))
		}
	}
	if !s.Room(0) {
		s.Logger.Warn("The disk is nearly full: the parts of the object storage that are kept here make room")
		err = errors.Join(err, s.pages.Clear())
	}
	size := durable.Size(s.headers())
	used := make([]*block, 0, len(s.blocks))
	for _, b := range s.blocks {
		used = append(used, b)
	}
	slices.SortFunc(used, func(a, b *block) int { return a.lastUse().Compare(b.lastUse()) })
	for _, b := range used {
		if size <= s.Bytes/headerShare {
			break
		}
		if has := durable.Size(b.header); b.drop() {
			size -= has
		}
	}
	if err != nil {
		s.Logger.Warn("Cannot remove what queries of the object storage have left", "err", err)
	}
}
