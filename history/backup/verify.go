// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/fileutil"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/blockfile"
)

// maxVerifiedAge is how long a check by an interrupted verification counts.
const maxVerifiedAge = 7 * 24 * time.Hour

// Verify downloads every block of a backup, compares it with its checksum and decodes its samples.
// The error names all blocks that are missing or corrupt. If the repository is writable, those are
// marked for the next backup to repair. Verify continues the work of an interrupted call that had
// the same temporary directory. progress may be nil.
func (r *Repository) Verify(ctx context.Context, b *Backup, progress func(total int64) client.Progress) error {
	return r.watch(ctx, func(ctx context.Context) error {
		m := beginMeter(ctx, "Verifying blocks", b.Bytes(), progress)
		defer m.step.End()
		return r.verifyBlocks(ctx, b, m)
	})
}

func (r *Repository) verifyBlocks(ctx context.Context, b *Backup, m meter) error {
	journal := r.openVerified(r.objects, b, "backup")
	var corrupt []error
	var markErr error
	for _, x := range b.Blocks {
		if journal.has(x.ULID) && r.checkPresent(ctx, x) == nil {
			m.skip(x.Bytes)
			continue
		}
		err := r.withBlock(ctx, x, func(dir string) error {
			_, err := factsOf(ctx, dir, x)
			return err
		})
		switch {
		case err == nil:
			journal.add(x.ULID)
		case !errors.Is(err, bucket.ErrCorrupt):
			journal.Close(false)
			return fmt.Errorf("%s: %w", b, err)
		default:
			corrupt = append(corrupt, err)
			if markErr == nil {
				markErr = r.markSuspect(ctx, x)
			}
		}
		m.add(x.Bytes)
	}
	journal.Close(true)
	if len(corrupt) == 0 {
		return nil
	}
	if markErr != nil {
		markErr = fmt.Errorf("cannot mark these blocks for repair; verify again with permission to write before the next backup: %w", markErr)
	}
	return fmt.Errorf("%s: %d of %d blocks are missing or corrupt; a new backup repairs those whose samples the cluster still has:\n%w",
		b, len(corrupt), len(b.Blocks), errors.Join(append(corrupt, markErr)...))
}

// markSuspect makes the next backup read a block. One without meta.json is read anyway.
func (r *Repository) markSuspect(ctx context.Context, x Block) error {
	exists, err := r.objects.Exists(ctx, path.Join(x.ULID.String(), metaFile))
	if err != nil || !exists {
		return err
	}
	return r.objects.Upload(ctx, path.Join(x.ULID.String(), suspectFile), strings.NewReader("found corrupt by deucalion backup\n"))
}

// verifiedBlocks records when an unfinished verification found each block intact.
type verifiedBlocks struct{ *fileutil.Journal[time.Time] }

func (r *Repository) openVerified(in objstore.Bucket, b *Backup, kind string) verifiedBlocks {
	return verifiedBlocks{fileutil.OpenJournal[time.Time](r.tempDir, fmt.Sprintln("verify", kind, in.Name(), b.Name()), r.logger)}
}

func (v verifiedBlocks) has(id ulid.ULID) bool {
	at, ok := v.Get(id.String())
	return ok && time.Since(at).Abs() < maxVerifiedAge
}

func (v verifiedBlocks) add(id ulid.ULID) { v.Add(map[string]time.Time{id.String(): time.Now()}) }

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
	x.target.state = &client.History{RetentionPolicy: b.RetentionPolicy, Retention: &client.Retention{}}
	x.target.localRetention = b.Retention.BucketRetention
	contents, err := x.source.readContents(ctx, x.source.longTerm.from)
	if err == nil {
		err = x.source.readLongTerm(ctx, contents)
	}
	if err != nil {
		return References{}, fmt.Errorf("read long-term storage: %w", err)
	}
	holders := x.gaps.findGaps(ctx)
	r.logger.Info("Reading the blocks of long-term storage that the backup refers to", "blocks", len(holders))
	intact, err := r.verifyHolders(ctx, x, holders)
	if err != nil {
		return References{}, err
	}
	return References{Intact: intact, Expired: x.report.result.Uncounted, Gaps: x.report.result.Gaps}, nil
}

// verifyHolders reads blocks of long-term storage, and records the corrupt ones as gaps.
func (r *Repository) verifyHolders(ctx context.Context, x *restorer, holders []bucket.Block) (intact int, err error) {
	from := x.source.longTerm.from
	journal := r.openVerified(from, x.source.backup, "long-term storage")
	defer func() { journal.Close(err == nil) }()
	step := progress.Begin(ctx, "Verifying long-term storage", int64(len(holders)), "blocks")
	defer step.End()
	for _, holder := range holders {
		if journal.has(holder.ULID) && bucket.Check(ctx, from, x.source.meta(holder.ULID)) == nil {
			intact++
			step.Skip(1)
			continue
		}
		switch err := x.stager.verifyLongTerm(ctx, holder); {
		case errors.Is(err, bucket.ErrCorrupt):
			x.report.addGap(holder, err.Error())
		case err != nil:
			return 0, fmt.Errorf("read block %s of long-term storage: %w", holder.ULID, err)
		default:
			intact++
			journal.add(holder.ULID)
		}
		step.Add(1)
	}
	return intact, nil
}

// checkBlock downloads and verifies a block in the same way as a restore.
func (r *Repository) checkBlock(ctx context.Context, x Block) error {
	return r.withBlock(ctx, x, func(string) error { return nil })
}

// withBlock calls f with a temporary, verified copy of a block.
func (r *Repository) withBlock(ctx context.Context, x Block, f func(dir string) error) (err error) {
	work, err := fileutil.NewWorkDir(r.tempDir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, work.Remove()) }()
	dir := filepath.Join(work.Path, "block")
	if err = r.download(ctx, x, dir); err == nil {
		err = f(dir)
	}
	if err != nil {
		return fmt.Errorf("block %s (%s to %s): %w", x.ULID, timeutil.FormatMillis(x.MinTime), timeutil.FormatMillis(x.MaxTime), err)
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
	id, err := bucket.NameContext(ctx, dir, x.MaxTime)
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
	b, err := blockfile.Open(dir)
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
