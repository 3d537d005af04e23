// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// PersistLinked writes the snapshot to dst as a data directory for Prometheus. Like Persist, it
// hard-links the blocks. Their tombstones also cover the expired samples, because Prometheus knows
// neither the cutoff nor the retention policy.
func (p *Snapshot) PersistLinked(ctx context.Context, dst string) error {
	written, err := p.persist(ctx, dst, p.expiredSamples(), linkForPrometheus)
	if err != nil {
		return err
	}
	return p.s.reportWriteError(addEmptyTombstones(ctx, dst, written))
}

// addEmptyTombstones gives each block in dst that has no tombstones file an empty one. See
// blocks.EmptyTombstones.
func addEmptyTombstones(ctx context.Context, dst string, all []blocks.Files) error {
	for _, f := range all {
		if err := ctx.Err(); err != nil {
			return err
		}
		err := durable.WriteFile(filepath.Join(f.Dir(dst), tombstones.TombstonesFilename), []byte(blocks.EmptyTombstones))
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return durable.SyncDirs(dst)
}

// linkForPrometheus links a block that has tombstones, and counts them in its meta.json, from which
// Prometheus decides whether to compact the block. It omits a block whose samples are all deleted.
func linkForPrometheus(ctx context.Context, x blocks.Source, dst string) (blocks.Files, error) {
	live, err := hasLiveSamples(ctx, x)
	if err != nil || !live {
		return blocks.Files{}, err
	}
	f, err := x.Files.Link(x.Dir(), dst, x.Dead)
	if err != nil {
		return f, err
	}
	meta := x.Meta()
	meta.Stats.NumTombstones = x.Dead.N
	if err := blocks.WriteMeta(f.Dir(dst), meta); err != nil {
		return f, err
	}
	return f.RefreshMeta(f.Dir(dst))
}

// hasLiveSamples reports whether the tombstones of x spare any sample.
func hasLiveSamples(ctx context.Context, x blocks.Source) (_ bool, err error) {
	q, err := blockfile.NewQuerier(x, x.MinTime(), x.MaxTime())
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, q.Close()) }()
	set := q.Select(ctx, false, nil, allSeries...)
	var it chunkenc.Iterator
	for set.Next() {
		it = set.At().Iterator(it)
		if it.Next() != chunkenc.ValNone {
			return true, nil
		}
		if err := errors.Join(it.Err(), progress.Advance(ctx)); err != nil {
			return false, err
		}
	}
	return false, set.Err()
}
