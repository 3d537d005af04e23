// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"cmp"
	"context"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/memtable"
)

// Content is a set of loaded blocks and memtables, ready to be installed with ResetAt. The caller
// must either pass it to ResetAt or Close it.
type Content struct {
	// Expiry is the retention policy that ResetAt installs with the samples. The caller sets it.
	Expiry *Expiry

	blocks []*block
	mems   []*memtableTier // Oldest first. The last one becomes the active memtable.
}

// Load opens the blocks that Snapshot.Persist wrote to dir. The files are hard-linked, so dir must
// be on the same file system as the store. On error, everything opened so far is released. Safe for
// concurrent use.
func (s *storeState) Load(dir string, from []blocks.Files) (*Content, error) {
	return s.LoadInterned(dir, from, nil)
}

// LoadInterned is like Load, but shares the label sets of memtables with the caller. See
// memtable.ReadOptions.Intern.
func (s *storeState) LoadInterned(dir string, from []blocks.Files, intern func(labels.Labels) labels.Labels) (*Content, error) {
	return s.LoadWithIDs(dir, from, intern, nil)
}

// LoadWithIDs is like LoadInterned, but also reads memtable files that have series IDs. See
// memtable.ReadOptions.LabelsOf.
func (s *storeState) LoadWithIDs(
	dir string, from []blocks.Files, intern func(labels.Labels) labels.Labels, labelsOf func(uint64) (labels.Labels, error),
) (*Content, error) {
	return s.LoadContext(context.Background(), dir, from, intern, labelsOf)
}

// LoadContext is like LoadWithIDs, and reports its progress to ctx. It cannot be canceled.
func (s *storeState) LoadContext(
	ctx context.Context, dir string, from []blocks.Files,
	intern func(labels.Labels) labels.Labels, labelsOf func(uint64) (labels.Labels, error),
) (_ *Content, err error) {
	step := progress.Begin(ctx, "Opening blocks", int64(len(from)), "blocks")
	defer step.End()
	c := &Content{}
	defer func() {
		if err != nil {
			c.Close()
		}
	}()
	for _, f := range from {
		if !f.IsMemtable() {
			b, err := s.shareOrLoadBlock(dir, f)
			if err != nil {
				return nil, err
			}
			c.blocks = append(c.blocks, b)
			step.Add(1)
			continue
		}
		if err := s.loadMemFile(c, dir, f, memtable.ReadOptions{Intern: intern, LabelsOf: labelsOf}); err != nil {
			return nil, err
		}
		step.Add(1)
	}
	if len(c.mems) == 0 {
		c.mems = append(c.mems, s.newMemtable())
	}
	// A snapshot has several memtables only if it was assembled from the snapshots of two nodes.
	// See LinkBlock.
	slices.SortFunc(c.mems, func(a, b *memtableTier) int { return cmp.Compare(a.pos, b.pos) })
	for i, m := range c.mems {
		m.updateCharge(math.MaxInt64, i < len(c.mems)-1)
	}
	return c, nil
}

// shareOrLoadBlock is like loadBlock, but does not open a block again that is already installed.
// Opening reads the tables of the index, and a catch-up keeps nearly all blocks.
func (s *storeState) shareOrLoadBlock(dir string, f blocks.Files) (*block, error) {
	installed := s.pinInstalled(f)
	if installed == nil {
		return s.loadBlock(dir, f)
	}
	// A repair replaces a corrupt block with another copy, which can have the same ID.
	if !hasSameData(installed, f.Dir(dir)) {
		installed.Unpin()
		return s.loadBlock(dir, f)
	}
	tombs, err := blocks.ReadTombstones(f.Dir(dir))
	if err != nil {
		installed.Unpin()
		return nil, err
	}
	shared := newBlock(installed, nil)
	shared.tombs = tombs
	return shared, nil
}

// pinInstalled pins and returns the installed copy of the block f, or nil. It passes over an import
// that awaits deduplication, which only ends when the block is closed.
func (s *storeState) pinInstalled(f blocks.Files) *blocks.Block {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, b := range s.blocks {
		if b.dedup == nil && b.Files.SameSamples(f) {
			b.Pin()
			return b.Block
		}
	}
	return nil
}

// hasSameData reports whether the index and the chunks in dir are hard links to those of b.
func hasSameData(b *blocks.Block, dir string) bool {
	differs := func(x blocks.File) bool {
		own, ownErr := os.Stat(filepath.Join(b.Dir(), x.Path))
		other, otherErr := os.Stat(filepath.Join(dir, x.Path))
		return ownErr != nil || otherErr != nil || !os.SameFile(own, other)
	}
	return !slices.ContainsFunc(b.Files.Files, func(x blocks.File) bool { return x.IsData() && differs(x) })
}

// loadMemFile adds the memtable file f to c. The file may have been written by a node with more
// memory, so the series that do not fit are flushed to blocks while it is read.
func (s *storeState) loadMemFile(c *Content, dir string, f blocks.Files, o memtable.ReadOptions) error {
	wrap := func(t *memtable.Table) *memtableTier {
		m := s.newMemtable()
		m.Table, m.pos = t, f.Pos
		return m
	}
	// During a catch-up, the current memtables stay in memory too.
	allowance := s.opts.Memory.MaxAllowance(memory.Samples)
	o.MaxBytes = max(min(allowance/3*2, s.indexRoom()/2), allowance/8, minFreezeBytes)
	o.Spill = func(t *memtable.Table) error {
		m := wrap(t)
		defer m.release()
		m.updateCharge(math.MaxInt64, true)
		flushed, err := s.flushMemtable(m)
		for _, b := range flushed {
			b.Pin()
			c.blocks = append(c.blocks, newBlock(b, nil))
		}
		return s.reportWriteError(err)
	}
	t, err := readMemFile(dir, f, o)
	if err == nil {
		c.mems = append(c.mems, wrap(t))
	}
	return err
}

// Close releases the loaded blocks and memtables.
func (c *Content) Close() {
	unpin(c.blocks...)
	for _, m := range c.mems {
		m.release()
	}
}
