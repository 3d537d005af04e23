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
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// stager copies blocks of the source to the local disk, checks them, and prepares them for the
// import.
type stager struct {
	source  *restoreSource
	tempDir string
	logger  *slog.Logger
}

// staging describes the samples of a staged block range.
type staging struct {
	// digest covers the samples that remain. It has no hash if that would need an extra pass.
	digest fsm.DigestRange
	// deleted counts the samples of a block of the backup that later deletes have removed.
	deleted uint64
	invalid storage.InvalidHistograms
}

// stage downloads a block to dir, and removes the samples that are deleted, invalid or outside the
// range p.
func (s *stager) stage(ctx context.Context, p blockRange, dir string) (result staging, err error) {
	if !p.longTerm {
		err = s.source.repo.download(ctx, p.block, dir)
	} else if err = s.checkRange(p.entry); err == nil {
		err = bucket.Download(ctx, s.source.longTerm.from, p.block.ULID, dir)
	}
	if err != nil {
		return result, err
	}
	result, err = s.filter(ctx, p, dir)
	// A full local disk does not mean that the block is corrupt.
	if err != nil && ctx.Err() == nil && !errors.Is(err, syscall.ENOSPC) {
		// TSDB's sample querier names every block by the zero ULID.
		text := strings.ReplaceAll(err.Error(), " from block "+ulid.ULID{}.String(), "")
		err = fmt.Errorf("%w: %s", bucket.ErrCorrupt, text)
	}
	return result, err
}

// filter adds the tombstones of stage to a downloaded block.
func (s *stager) filter(ctx context.Context, p blockRange, dir string) (result staging, err error) {
	hasLaterDeletes := !p.longTerm && len(s.source.deletesIn(p)) > 0
	var before blockfile.SampleStats
	if hasLaterDeletes {
		if before, err = blockfile.CountSamples(ctx, dir, p.mint, p.maxt); err != nil {
			return result, err
		}
	}
	needsTrim := p.longTerm || !p.whole() || hasLaterDeletes
	if needsTrim {
		if err := s.trim(ctx, p, dir); err != nil {
			return result, err
		}
	}
	// The target would refuse the whole batch for a histogram that an earlier release has stored.
	if result.invalid, err = storage.DropInvalidHistograms(ctx, dir); err != nil {
		return result, err
	}
	if !needsTrim && result.invalid.Count == 0 {
		result.digest, err = s.digestOfWhole(p, dir)
		return result, err
	}
	// Decoding checks TSDB's own checksums, which are all that a foreign block may have.
	result.digest, err = digestOf(ctx, []string{dir}, entry.TimeRange{Mint: p.mint, Maxt: p.maxt})
	if hasLaterDeletes {
		result.deleted = before.Samples - result.digest.Samples - result.invalid.Count
	}
	return result, err
}

// digestOfWhole returns the digest of an unchanged block of the backup, or at least its sample count.
func (s *stager) digestOfWhole(p blockRange, dir string) (fsm.DigestRange, error) {
	d := s.source.recordedDigest(p)
	if d.Hash != "" {
		return d, nil
	}
	m, err := blocks.ReadMeta(dir)
	d.Samples = max(m.Stats.NumSamples, 1) // No checksum covers the count, and the block is not empty.
	return d, err
}

// trim adds tombstones to a staged block for the samples that are deleted or outside the range p.
func (s *stager) trim(ctx context.Context, p blockRange, dir string) error {
	all := [][]*labels.Matcher{{everySeries}}
	deletes := []storage.Deletion{
		{Mint: math.MinInt64, Maxt: p.mint - 1, Selectors: all},
		{Mint: p.maxt + 1, Maxt: math.MaxInt64, Selectors: all},
	}
	return storage.DeleteFromBlock(ctx, dir, append(deletes, s.source.deletesIn(p)...))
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

// decode stages a block range temporarily, and returns its number of samples. For a block of the
// backup, that includes the samples that were deleted later.
func (s *stager) decode(ctx context.Context, p blockRange) (uint64, error) {
	work, err := fileutil.NewWorkDir(s.tempDir)
	if err != nil {
		return 0, err
	}
	staged, err := s.stage(ctx, p, p.stagedDir(work.Path))
	return staged.digest.Samples + staged.deleted, errors.Join(err, work.Remove())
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
