// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blockfile"
)

// Tombstones is the set of deleted intervals of a block. It is immutable, so readers can keep using
// it after it has been replaced.
type Tombstones struct {
	*tombstones.MemTombstones
	N uint64 // Number of tombstones.
}

// NewTombstones returns the union of the tombstones in the given readers.
func NewTombstones(from ...tombstones.Reader) *Tombstones {
	t := &Tombstones{MemTombstones: tombstones.NewMemTombstones()}
	for _, r := range from {
		_ = r.Iter(func(ref storage.SeriesRef, ivs tombstones.Intervals) error { // Never fails.
			blockfile.AddTombstones(t.MemTombstones, ref, ivs...)
			return nil
		})
	}
	t.N = t.Total()
	return t
}

// ReadTombstones reads the tombstones file of the block in dir.
func ReadTombstones(dir string) (*Tombstones, error) {
	r, _, err := tombstones.ReadTombstones(dir)
	if err != nil {
		return nil, fmt.Errorf("read tombstones of block %s: %w", dir, err)
	}
	return NewTombstones(r), nil
}

// Close does nothing, because the tombstones are shared between readers.
func (*Tombstones) Close() error { return nil }

// Source is a tsdb.BlockReader that reads a block with the in-memory tombstones in Dead instead of
// those in its directory.
type Source struct {
	*Block
	Dead *Tombstones
}

// Tombstones implements tsdb.BlockReader.
func (s Source) Tombstones() (tombstones.Reader, error) { return s.Dead, nil }

var _ tsdb.BlockReader = Source{}

// Link creates a copy of the block in dir under the parent directory dst, using hard links, and
// returns its files. If dead is not nil, it replaces the block's tombstones in the copy. Only a
// newly written tombstones file is synced. The original is not modified.
func (f Files) Link(dir, dst string, dead *Tombstones) (Files, error) {
	to := f.Dir(dst)
	if dead != nil {
		f = f.withoutTombstones()
	}
	if err := f.link(dir, to); err != nil || dead == nil || dead.N == 0 {
		return f, err
	}
	if _, err := tombstones.WriteFile(slog.New(slog.DiscardHandler), to, dead); err != nil {
		return f, err
	}
	x, err := sumOf(context.Background(), to, tombstonesName)
	f.Files = append(f.Files, x)
	return f, err
}

// link hard-links the block's files. It verifies the size of every file, and the checksums of the
// small ones.
func (f Files) link(from, to string) error {
	for _, x := range f.Files {
		if err := x.check(from, x.Path == metaName || x.Path == tombstonesName, Sums(nil).sum); err != nil {
			return err
		}
		path := filepath.FromSlash(x.Path)
		if err := durable.Link(filepath.Join(from, path), filepath.Join(to, path)); err != nil {
			return err
		}
	}
	return nil
}
