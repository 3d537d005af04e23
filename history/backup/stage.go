// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/fsm/digest"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// stage downloads a block to dir, removes the samples that are deleted or outside the range p, and
// returns the number of samples that remain.
func (r *restorer) stage(ctx context.Context, p blockRange, dir string) (samples uint64, err error) {
	if !p.longTerm {
		err = r.repo.download(ctx, p.block, dir)
	} else if err = r.checkRange(p.entry); err == nil {
		err = bucket.Download(ctx, r.from, p.block.ULID, dir)
	}
	if err != nil {
		return 0, err
	}
	if !p.longTerm && p.whole() {
		m, err := blocks.ReadMeta(dir)
		return max(m.Stats.NumSamples, 1), err // No checksum covers the count, and the block is not empty.
	}
	var d digest.Range
	if err = r.trim(ctx, p, dir); err == nil {
		// Decoding checks TSDB's own checksums, which are all that a foreign block may have.
		d, err = digestOf(ctx, []string{dir}, entry.TimeRange{Mint: p.mint, Maxt: p.maxt})
	}
	// A full local disk does not mean that the block is corrupt.
	if err != nil && ctx.Err() == nil && !errors.Is(err, syscall.ENOSPC) {
		// TSDB's sample querier names every block by the zero ULID.
		text := strings.ReplaceAll(err.Error(), " from block "+ulid.ULID{}.String(), "")
		err = fmt.Errorf("%w: %s", bucket.ErrCorrupt, text)
	}
	return d.Samples, err
}

// trim adds tombstones to a staged block for the samples that are deleted or outside the range p.
func (r *restorer) trim(ctx context.Context, p blockRange, dir string) (err error) {
	b, err := tsdb.OpenBlock(nil, dir, nil, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	if b.MinTime() < p.mint {
		err = b.Delete(ctx, b.MinTime(), p.mint-1, everySeries)
	}
	if b.MaxTime()-1 > p.maxt && err == nil {
		err = b.Delete(ctx, p.maxt+1, b.MaxTime(), everySeries)
	}
	if !p.longTerm {
		return err
	}
	for _, d := range r.deletes(p.entry) {
		for _, matchers := range d.Selectors {
			if err == nil {
				err = b.Delete(ctx, max(d.Mint, b.MinTime()), min(d.Maxt, b.MaxTime()), slices.Clone(matchers)...)
			}
		}
	}
	return err
}

// samplesIn takes the count from meta.json if it can, and otherwise downloads the block.
func (r *restorer) samplesIn(ctx context.Context, p blockRange) (_ uint64, err error) {
	m := r.metas[p.block.ULID]
	if !p.longTerm {
		if m, err = bucket.ReadMeta(ctx, r.repo.objects, p.block.ULID); err != nil {
			return 0, err
		}
	}
	if m != nil && p.whole() {
		return m.Stats.NumSamples, nil
	}
	return r.decode(ctx, p)
}

// decode stages a block range temporarily, and returns its number of samples.
func (r *restorer) decode(ctx context.Context, p blockRange) (uint64, error) {
	work, err := os.MkdirTemp(r.TempDir, "deucalion-verify-")
	if err != nil {
		return 0, err
	}
	n, err := r.stage(ctx, p, p.stagedDir(work))
	return n, errors.Join(err, os.RemoveAll(work))
}

// verifyLongTerm compares a block with its checksums, or decodes it if it has none.
func (r *restorer) verifyLongTerm(ctx context.Context, x catalog.Block) error {
	if err := r.checkRange(x); err != nil {
		return err
	}
	if m := r.metas[x.ULID]; m.HasChecksums() {
		return bucket.Verify(ctx, r.from, m)
	}
	p := fullRange(Block{ULID: x.ULID, MinTime: x.MinTime, MaxTime: x.MaxTime}, true)
	p.entry = x
	_, err := r.decode(ctx, p)
	return err
}

// checkRange compares the meta.json of a block of long-term storage, which has no checksum, with
// the catalog entry x.
func (r *restorer) checkRange(x catalog.Block) error {
	if m := r.metas[x.ULID]; m.MinTime > x.MinTime || m.MaxTime < x.MaxTime {
		return fmt.Errorf("%w: %s/meta.json has a shorter time range than the backup recorded", bucket.ErrCorrupt, x.ULID)
	}
	return nil
}
