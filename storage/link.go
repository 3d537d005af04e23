// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"log/slog"

	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// LinkBlock hard-links the block f from the directory src into the directory dst, applies dels to
// the copy, and returns the copy's files. The original is not modified. The directory entries in
// dst are not synced.
func LinkBlock(ctx context.Context, src, dst string, f blocks.Files, dels []Deletion) (blocks.Files, error) {
	dir := f.Dir(src)
	dels = overlappingDeletes(dels, f.MinTime, f.MaxTime-1)
	switch {
	case len(dels) == 0:
		return f.Link(dir, dst, nil)
	case f.IsMemtable():
		return CopyMemtable(ctx, src, dst, f, dels, nil)
	}
	tombs, err := blocks.ReadTombstones(dir)
	if err == nil {
		err = withBlock(dir, func(b *blockfile.Block) (err error) {
			tombs, err = computeTombstones(ctx, b, deleteState{tombs: tombs, deletes: dels}, nil)
			return err
		})
	}
	if err != nil {
		return blocks.Files{}, err
	}
	return f.Link(dir, dst, tombs)
}

// DeleteFromBlock applies dels to the tombstones file of the block in dir. If the block is open, its
// readers do not see the change.
func DeleteFromBlock(ctx context.Context, dir string, dels []Deletion) error {
	tombs, err := blocks.ReadTombstones(dir)
	if err != nil {
		return err
	}
	return withBlock(dir, func(b *blockfile.Block) error {
		if tombs, err = computeTombstones(ctx, b, deleteState{tombs: tombs, deletes: dels}, nil); err == nil {
			_, err = tombstones.WriteFile(slog.New(slog.DiscardHandler), dir, tombs)
		}
		return err
	})
}
