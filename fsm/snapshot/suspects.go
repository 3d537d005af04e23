// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"context"
	"path/filepath"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// Suspects selects the blocks of which every byte is verified. Of the other blocks, the indexes and
// chunk segments are only checked by size; see blocks.Files.CheckSizes. The zero value selects none.
type Suspects struct {
	All    bool        `json:"all,omitempty"`
	Blocks []ulid.ULID `json:"blocks,omitempty"`
}

func (s Suspects) has(f blocks.Files) bool { return s.All || slices.Contains(s.Blocks, f.ULID) }

// Verifier returns a function that checks that the snapshot in a directory is usable. It reads a
// suspect only once, even if several snapshots link to it. The error names the offending file.
func (s Suspects) Verifier(ctx context.Context) func(dir string) error {
	sums := blocks.Sums{}
	return func(dir string) error {
		m, err := verifyTables(dir)
		if err != nil {
			return err
		}
		step := s.begin(ctx, m)
		defer step.End()
		for _, f := range m.Blocks {
			if err := s.check(ctx, step, dir, f, sums); err != nil {
				return unusable(err)
			}
		}
		return nil
	}
}

// begin starts the step for the calls of check.
func (s Suspects) begin(ctx context.Context, m Manifest) *progress.Step {
	var total int64
	for _, f := range m.Blocks {
		if s.has(f) {
			total += f.Bytes()
		}
	}
	return progress.Begin(ctx, "Verifying blocks", total, progress.Bytes)
}

// check verifies the block f of the snapshot in dir.
func (s Suspects) check(ctx context.Context, step *progress.Step, dir string, f blocks.Files, sums blocks.Sums) error {
	dir = filepath.Join(dir, BlocksName)
	if !s.has(f) {
		defer progress.Tick(ctx)
		return f.CheckSizes(dir)
	}
	for _, x := range f.Files { // A block can take an hour, and a file about a second.
		one := blocks.Files{ULID: f.ULID, Files: []blocks.File{x}}
		if err := one.CheckAll(ctx, dir, sums); err != nil {
			return err
		}
		step.Add(x.Size)
	}
	return nil
}
