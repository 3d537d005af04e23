// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"cmp"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/storage/blocks"
)

// Content is a set of loaded blocks and memtables, ready to be installed with Reset. The caller
// must either pass it to Reset or Close it.
type Content struct {
	blocks []*block
	mems   []*memtable // Oldest first. The last one becomes the active memtable.
}

// Load opens the blocks that Snapshot.Persist wrote to dir. The files are hard-linked, so dir must
// be on the same file system as the store. On error, everything opened so far is released. Safe for
// concurrent use.
func (s *storeState) Load(dir string, from []blocks.Files) (*Content, error) {
	return s.LoadInterned(dir, from, nil)
}

// LoadInterned is like Load, but shares the label sets of memtables with the caller. See
// mem.ReadInterned.
func (s *storeState) LoadInterned(dir string, from []blocks.Files, intern func(labels.Labels) labels.Labels) (_ *Content, err error) {
	c := &Content{}
	defer func() {
		if err != nil {
			c.Close()
		}
	}()
	for _, f := range from {
		if !f.IsMemtable() {
			b, err := s.loadBlock(dir, f)
			if err != nil {
				return nil, err
			}
			c.blocks = append(c.blocks, b)
			continue
		}
		m := s.newMemtable()
		m.pos = f.Pos
		if m.Table, err = readMemFile(dir, f, intern); err != nil {
			return nil, err
		}
		c.mems = append(c.mems, m)
	}
	if len(c.mems) == 0 {
		c.mems = append(c.mems, s.newMemtable())
	}
	// A snapshot has several memtables only if it was assembled from the snapshots of two nodes.
	// See LinkBlock.
	slices.SortFunc(c.mems, func(a, b *memtable) int { return cmp.Compare(a.pos, b.pos) })
	return c, nil
}

// Close releases the loaded blocks.
func (c *Content) Close() { unpin(c.blocks...) }
