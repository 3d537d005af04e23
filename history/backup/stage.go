// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"strings"
	"syscall"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/fileutil"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// stager copies blocks of the source to the local disk, checks them, and prepares them for the
// import.
type stager struct {
	source  *restoreSource
	tempDir string
	logger  *slog.Logger
}

// stage downloads a block to dir, removes the samples that are deleted or outside the range p, and
// returns the digest of the samples that remain. It has no hash if that would need an extra pass.
func (s *stager) stage(ctx context.Context, p blockRange, dir string) (d fsm.DigestRange, err error) {
	if !p.longTerm {
		err = s.source.repo.download(ctx, p.block, dir)
	} else if err = s.checkRange(p.entry); err == nil {
		err = bucket.Download(ctx, s.source.longTerm.from, p.block.ULID, dir)
	}
	if err != nil {
		return d, err
	}
	if !p.longTerm && p.whole() {
		d = s.source.recordedDigest(p)
		if d.Hash != "" {
			return d, nil
		}
		m, err := blocks.ReadMeta(dir)
		d.Samples = max(m.Stats.NumSamples, 1) // No checksum covers the count, and the block is not empty.
		return d, err
	}
	if err = s.trim(ctx, p, dir); err == nil {
		// Decoding checks TSDB's own checksums, which are all that a foreign block may have.
		d, err = digestOf(ctx, []string{dir}, entry.TimeRange{Mint: p.mint, Maxt: p.maxt})
	}
	// A full local disk does not mean that the block is corrupt.
	if err != nil && ctx.Err() == nil && !errors.Is(err, syscall.ENOSPC) {
		// TSDB's sample querier names every block by the zero ULID.
		text := strings.ReplaceAll(err.Error(), " from block "+ulid.ULID{}.String(), "")
		err = fmt.Errorf("%w: %s", bucket.ErrCorrupt, text)
	}
	return d, err
}

// trim adds tombstones to a staged block for the samples that are deleted or outside the range p.
func (s *stager) trim(ctx context.Context, p blockRange, dir string) error {
	all := [][]*labels.Matcher{{everySeries}}
	deletes := []storage.Deletion{
		{Mint: math.MinInt64, Maxt: p.mint - 1, Selectors: all},
		{Mint: p.maxt + 1, Maxt: math.MaxInt64, Selectors: all},
	}
	if p.longTerm {
		deletes = append(deletes, s.source.deletes(p.entry)...)
	}
	return storage.DeleteFromBlock(ctx, dir, deletes)
}

// samplesIn takes the count from meta.json if it can, and otherwise downloads the block.
func (s *stager) samplesIn(ctx context.Context, p blockRange) (_ uint64, err error) {
	m := s.source.meta(p.block.ULID)
	if !p.longTerm {
		if m, err = bucket.ReadMeta(ctx, s.source.repo.objects, p.block.ULID); err != nil {
			return 0, err
		}
	}
	if m != nil && p.whole() {
		return m.Stats.NumSamples, nil
	}
	return s.decode(ctx, p)
}

// decode stages a block range temporarily, and returns its number of samples.
func (s *stager) decode(ctx context.Context, p blockRange) (uint64, error) {
	work, err := fileutil.NewWorkDir(s.tempDir)
	if err != nil {
		return 0, err
	}
	d, err := s.stage(ctx, p, p.stagedDir(work.Path))
	return d.Samples, errors.Join(err, work.Remove())
}

// verifyLongTerm compares a block with its checksums, or decodes it if it has none.
func (s *stager) verifyLongTerm(ctx context.Context, x bucket.Block) error {
	if err := s.checkRange(x); err != nil {
		return err
	}
	if m := s.source.meta(x.ULID); m.HasChecksums() {
		return bucket.Verify(ctx, s.source.longTerm.from, m)
	}
	p := fullRange(Block{ULID: x.ULID, MinTime: x.MinTime, MaxTime: x.MaxTime}, true)
	p.entry = x
	_, err := s.decode(ctx, p)
	return err
}

// checkRange compares the meta.json of a block of long-term storage, which has no checksum, with
// the catalog entry x.
func (s *stager) checkRange(x bucket.Block) error {
	if m := s.source.meta(x.ULID); m.MinTime > x.MinTime || m.MaxTime < x.MaxTime {
		return fmt.Errorf("%w: %s/meta.json has a shorter time range than the backup recorded", bucket.ErrCorrupt, x.ULID)
	}
	return nil
}
