// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"

	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// Base is a local snapshot whose blocks a catch-up can reuse.
type Base struct {
	dir      string
	manifest Manifest
	header   Header
	intact   []blocks.Files
	// lost holds the time ranges in which the intact blocks may lack samples.
	lost []blocks.Files
	errs []error
}

// OpenBase opens the snapshot in dir. It checks only the sizes of indexes and chunk segments, because
// the download, the reads and the scrub verify their checksums. Corrupt blocks are excluded, so their
// samples are fetched from the other node. It returns an error if the manifest or the state file is
// unusable.
func OpenBase(ctx context.Context, dir string) (*Base, error) {
	return openBase(ctx, dir, Suspects{}, false)
}

// OpenCorruptBase is like OpenBase for a snapshot that is known to be corrupt. It verifies every
// byte, and also excludes the unchecked time range, which may be what is wrong with the snapshot.
func OpenCorruptBase(ctx context.Context, dir string) (*Base, error) {
	return Suspects{All: true}.OpenCorruptBase(ctx, dir)
}

// OpenCorruptBase is like the function of that name, but reads only the suspects completely. It opens
// the other blocks, because a block that fails to open would fail the installation.
func (s Suspects) OpenCorruptBase(ctx context.Context, dir string) (*Base, error) {
	return openBase(ctx, dir, s, true)
}

func openBase(ctx context.Context, dir string, suspects Suspects, corrupt bool) (*Base, error) {
	m, err := ReadManifest(dir)
	if err != nil {
		return nil, err
	}
	if m.Version < 2 {
		return nil, fmt.Errorf("%w: %s: format version 1 does not record the log positions of blocks", ErrUnusable, dir)
	}
	if err := m.State.CheckFile(dir); err != nil {
		return nil, unusable(err)
	}
	b := &Base{dir: dir, manifest: m}
	var labelsErr error
	for _, x := range m.Labels {
		labelsErr = cmp.Or(labelsErr, x.CheckFile(dir))
	}
	if b.header, err = readHeader(filepath.Join(dir, StateName)); err != nil {
		return nil, err
	}
	step := suspects.begin(ctx, m)
	defer step.End()
	var distrusted *blocks.Files
	unchecked := m.CatchUpState().Unchecked
	if corrupt && unchecked != nil {
		distrusted = &blocks.Files{MinTime: unchecked.Mint, MaxTime: unchecked.Maxt + 1}
		b.lost = append(b.lost, *distrusted)
	}
	for _, f := range m.Blocks {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if distrusted != nil && overlap(f, *distrusted) {
			b.lost = append(b.lost, f)
			continue
		}
		err := suspects.check(ctx, step, dir, f, nil)
		switch {
		case err != nil:
		case f.IsMemtable():
			err = labelsErr
		case corrupt && !suspects.has(f):
			err = tryOpen(f.Dir(filepath.Join(dir, BlocksName)))
		}
		if err != nil {
			b.lost, b.errs = append(b.lost, f), append(b.errs, err)
			continue
		}
		b.intact = append(b.intact, f)
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return b, nil
}

func tryOpen(dir string) error {
	b, err := blockfile.Open(dir)
	if err != nil {
		return fmt.Errorf("open block %s: %w", dir, err)
	}
	return b.Close()
}

// Index returns the log index of the snapshot.
func (b *Base) Index() uint64 { return b.header.Index }

// BlockErrors returns one error for each block that failed verification.
func (b *Base) BlockErrors() []error { return b.errs }

// link is storage.LinkBlock for a block of b. A memtable file gets its own copy of the labels,
// because the segments of the offered snapshot lack the series that have been dropped since.
func (b *Base) link(ctx context.Context, dst string, f blocks.Files, dels []storage.Deletion) (blocks.Files, error) {
	src := filepath.Join(b.dir, BlocksName)
	if !f.IsMemtable() || !b.manifest.hasSegments() {
		return storage.LinkBlock(ctx, src, dst, f, dels)
	}
	segments := NewLabelReader(b.dir)
	defer segments.Close()
	return storage.CopyMemtable(ctx, src, dst, f, dels, segments.Get)
}
