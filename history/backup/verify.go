// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
)

// Verify downloads every block of a backup, compares it with its checksum and decodes its samples.
// The error names all blocks that are missing or corrupt.
func (r *Repository) Verify(ctx context.Context, b *Backup, progress func(total int64) client.Progress) error {
	advance := progress(b.Bytes())
	var corrupt []error
	for _, x := range b.Blocks {
		err := r.withBlock(ctx, x, func(dir string) error {
			_, err := digestOf(ctx, []string{dir}, entry.TimeRange{Mint: x.MinTime, Maxt: x.MaxTime - 1})
			return err
		})
		if errors.Is(err, bucket.ErrCorrupt) {
			corrupt = append(corrupt, err)
		} else if err != nil {
			return fmt.Errorf("%s: %w", b, err)
		}
		advance(x.Bytes)
	}
	if len(corrupt) > 0 {
		return fmt.Errorf("%s: %d of %d blocks are missing or corrupt; a new backup repairs those whose samples the cluster still has:\n%w",
			b, len(corrupt), len(b.Blocks), errors.Join(corrupt...))
	}
	return nil
}

// References is the state of the blocks of long-term storage that a backup refers to.
type References struct {
	Intact int
	// Expired are the blocks that are gone, as the retention recorded in the backup demands.
	Expired []Gap
	// Gaps are those of a restore with IgnoreLaterDeletes and that retention.
	Gaps []Gap
}

// VerifyReferences reads the blocks of long-term storage that a backup refers to, or their
// successors. longTerm has the meaning of Restore.LongTerm.
func (r *Repository) VerifyReferences(ctx context.Context, b *Backup, longTerm objstore.Bucket) (_ References, err error) {
	// Read the manifest again, because List omits the catalog.
	if b, err = readManifest(ctx, r.objects, b.Name()); err != nil {
		return References{}, err
	}
	if references, err := referencesOf(b); len(references) == 0 {
		return References{}, err
	}
	x := newRestorer(&Restore{LongTerm: longTerm, IgnoreLaterDeletes: true, TempDir: r.tempDir, Logger: r.logger}, r)
	x.source.backup, x.source.labels = b, labels.FromMap(b.Labels)
	// The target is an imaginary cluster with the retention of the source.
	x.target.state = &client.History{RetentionPolicy: b.RetentionPolicy}
	if b.Retention != nil {
		x.target.localRetention = b.Retention.BucketRetention
	}
	contents, err := x.source.readContents(ctx, x.source.longTerm.from)
	if err == nil {
		err = x.source.readLongTerm(ctx, contents)
	}
	if err != nil {
		return References{}, fmt.Errorf("read long-term storage: %w", err)
	}
	holders := x.gaps.findGaps(ctx)
	r.logger.Info("Reading the blocks of long-term storage that the backup refers to", "blocks", len(holders))
	intact := 0
	progress := newProgressLog(r.logger, "Checking the blocks of long-term storage", len(holders))
	for _, holder := range holders {
		switch err := x.stager.verifyLongTerm(ctx, holder); {
		case errors.Is(err, bucket.ErrCorrupt):
			x.report.addGap(holder, err.Error())
		case err != nil:
			return References{}, fmt.Errorf("read block %s of long-term storage: %w", holder.ULID, err)
		default:
			intact++
		}
		progress.advance()
	}
	return References{Intact: intact, Expired: x.report.result.Uncounted, Gaps: x.report.result.Gaps}, nil
}

// checkBlock downloads and verifies a block in the same way as a restore.
func (r *Repository) checkBlock(ctx context.Context, x Block) error {
	return r.withBlock(ctx, x, func(string) error { return nil })
}

// withBlock calls f with a temporary, verified copy of a block.
func (r *Repository) withBlock(ctx context.Context, x Block, f func(dir string) error) (err error) {
	work, err := os.MkdirTemp(r.tempDir, "deucalion-verify-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(work)) }()
	dir := filepath.Join(work, "block")
	if err = r.download(ctx, x, dir); err == nil {
		err = f(dir)
	}
	if err != nil {
		return fmt.Errorf("block %s (%s to %s): %w", x.ULID, formatTime(x.MinTime), formatTime(x.MaxTime), err)
	}
	return nil
}

// download copies a block to dir and verifies it. It relies on the hash in the ULID, because older
// blocks have no checksums in their meta.json. The error wraps bucket.ErrCorrupt only if the stored
// block is at fault, not if the transfer failed.
func (r *Repository) download(ctx context.Context, x Block, dir string) error {
	if err := r.checkPresent(ctx, x); err != nil {
		return err
	}
	if err := bucket.Download(ctx, r.objects, x.ULID, dir); err != nil {
		return err
	}
	id, err := bucket.Name(dir, x.MaxTime)
	if err != nil {
		return err
	}
	if id != x.ULID {
		return fmt.Errorf("%w: index or chunks do not match their checksum", bucket.ErrCorrupt)
	}
	// Backups have no deleted samples, and the hash does not cover this file.
	if err := os.RemoveAll(filepath.Join(dir, "tombstones")); err != nil {
		return err
	}
	b, err := tsdb.OpenBlock(nil, dir, nil, nil)
	if err != nil {
		return err
	}
	return b.Close()
}

// checkPresent checks a block's meta.json and the sizes of its objects, without reading them.
func (r *Repository) checkPresent(ctx context.Context, x Block) error {
	m, err := bucket.ReadMeta(ctx, r.objects, x.ULID)
	switch {
	case err != nil:
		return err
	case m == nil:
		return fmt.Errorf("%w: %s/meta.json is missing or unreadable", bucket.ErrCorrupt, x.ULID)
	case m.Version != 1 || m.MinTime != x.MinTime || m.MaxTime != x.MaxTime || m.Thanos.Downsample.Resolution != 0:
		return fmt.Errorf("%w: %s/meta.json does not match the manifest", bucket.ErrCorrupt, x.ULID)
	}
	return bucket.Check(ctx, r.objects, m)
}
