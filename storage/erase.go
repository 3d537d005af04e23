// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"fmt"
	"hash/maphash"
	"slices"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// Erase is like Clean, but also removes the label names and values that no series has any more.
//
// A block can hold those without having a tombstone: a flush gives each of its blocks the symbols of
// the whole memtable, and Prometheus and earlier releases keep all symbols in a compaction. Erase
// reads the series of every block, so it is slower than Clean. It fails if a block that it has to
// rewrite for its symbols does not fit on the disk.
//
// The replaced blocks stay on the disk while they have readers (see UninstalledBlocks). The reads
// of slow clients are aborted.
func (s *Store) Erase(ctx context.Context) error {
	// A shutdown cancels ctx before it interrupts the compaction that an erasure may be waiting for.
	return s.await(ctx, func() error { return s.erase(ctx) }, func() {})
}

func (s *Store) erase(ctx context.Context) error {
	defer s.erasures.Add(1)
	if err := s.Clean(ctx); err != nil {
		return err
	}
	dirty, err := s.blocksWithObsoleteSymbols(ctx)
	if err != nil {
		return err
	}
	postponed, err := s.cleanBlocks(ctx, dirty)
	if err == nil && len(postponed) > 0 {
		err = fmt.Errorf("%w: no space to rewrite block %s", durable.ErrDiskFull, postponed[0].Files.ULID)
	}
	return err
}

// UninstalledBlocks returns the directories of the blocks that are on the disk, but are neither
// installed nor preloaded. Most have been replaced, and are waiting for their last reader. The
// others have just been written, and are about to be installed.
func (s *Store) UninstalledBlocks() []string {
	dirs := s.folder.Dirs()
	current := map[string]bool{}
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, b := range s.blocks {
		current[b.Dir()] = true
	}
	for _, b := range s.preloaded {
		current[b.Dir()] = true
	}
	return slices.DeleteFunc(dirs, func(dir string) bool { return current[dir] })
}

// blocksWithObsoleteSymbols returns the blocks with a symbol that no series of any block uses,
// without pinning them. Like blocksWithTombstones, it waits for the running compaction.
//
// A symbol that another block uses is not worth a rewrite, because its value is on the disk anyway.
func (s *Store) blocksWithObsoleteSymbols(ctx context.Context) (out []*block, _ error) {
	s.compactMu.Lock()
	defer s.compactMu.Unlock()
	all := s.pinBlocks()
	defer unpin(all...)
	seed := maphash.MakeSeed()
	// Hashes take less memory than symbols, of which a burst of series can leave millions.
	unused := make([][]uint64, len(all))
	for i, b := range all {
		err := b.VisitSymbols(ctx, func(symbol string, used bool) {
			if !used && symbol != "" {
				unused[i] = append(unused[i], maphash.String(seed, symbol))
			}
		})
		if err != nil {
			return nil, err
		}
	}
	candidates := slices.Concat(unused...)
	if len(candidates) == 0 {
		return nil, nil
	}
	slices.Sort(candidates)
	usedElsewhere := make([]bool, len(candidates))
	for _, b := range all {
		err := b.VisitSymbols(ctx, func(symbol string, used bool) {
			at, found := slices.BinarySearch(candidates, maphash.String(seed, symbol))
			if used && found {
				usedElsewhere[at] = true
			}
		})
		if err != nil {
			return nil, err
		}
	}
	isObsolete := func(hash uint64) bool {
		at, _ := slices.BinarySearch(candidates, hash)
		return !usedElsewhere[at]
	}
	for i, b := range all {
		if slices.ContainsFunc(unused[i], isObsolete) {
			out = append(out, b)
		}
	}
	return out, nil
}
