// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/failpoint"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

// fetch is one attempt to download an offered snapshot. It is not safe for concurrent use.
type fetch struct {
	*Fetcher
	offer  *offer
	status *protocol.CatchUpProgress // Protected by Fetcher.mu.
	start  time.Time
	logged time.Time    // When progress was last logged.
	unpin  func() error // Releases the base snapshot.
	space  *diskbudget.Reservation
	lost   map[ulid.ULID]error // The blocks that the source cannot send. See partial.go.
}

// run downloads and assembles the snapshot. It can be retried after any error, even after a
// restart, without downloading data again. It fails if the source no longer has the snapshot, sends
// a corrupt file, or sends nothing for stallTimeout.
func (f *fetch) run(ctx context.Context) error {
	defer func() { f.space.Release() }()
	if err := f.checkOfferAge(ctx); err != nil {
		return err
	}
	if err := f.prepareStageDir(); err != nil {
		return err
	}
	if err := f.fetchTables(ctx); err != nil {
		return err
	}
	plan, err := f.makePlan(ctx)
	if err != nil {
		return err
	}
	missing := f.withoutDownloaded(plan.Fetch)
	before := f.offer.manifest.TableBytes() + plan.FetchBytes() - blocks.TotalBytes(missing)
	f.received(0, before)
	if err := f.fetchBlocks(ctx, missing, before); err != nil {
		return err
	}
	if len(f.lost) > 0 {
		return f.keepPartial(ctx, plan)
	}
	failpoint.Point(failpoint.CatchUpFetched)
	if err := f.assemble(ctx, plan); err != nil {
		return err
	}
	f.metrics.kept.Add(float64(plan.KeepBytes()))
	f.logger.Info("Snapshot download complete; waiting for the leader to install it", f.logAttrs()...)
	return nil
}

// fetchBlocks downloads the missing blocks. before is the size of the files that are complete.
func (f *fetch) fetchBlocks(ctx context.Context, missing []blocks.Files, before int64) error {
	step := progress.Begin(ctx, "Downloading blocks", before+blocks.TotalBytes(missing), progress.Bytes)
	defer step.End()
	step.Skip(before)
	var counted int64 // A file that is downloaded again counts once.
	var done int64    // The size of the blocks before the current one.
	report := func(n int, have int64) {
		have += done
		f.received(n, before+have)
		switch {
		case have <= counted:
			return
		case n == 0:
			step.Skip(have - counted)
		default:
			step.Add(have - counted)
		}
		counted = have
	}
	for i, b := range missing {
		err := f.source().FetchBlocks(ctx, blocksName, missing[i:i+1], f.blocksDir(), report)
		if err != nil && !f.mayContinueAfter(ctx, err) {
			return err
		}
		if err != nil {
			f.lost[b.ULID] = err
		}
		done += b.Bytes()
	}
	return nil
}

// withoutDownloaded returns the blocks without the indexes and chunk segments that an earlier attempt
// has completed. Those were verified before they got their names, and reading them again would make
// each interruption cost as much as the download so far.
func (f *fetch) withoutDownloaded(all []blocks.Files) (missing []blocks.Files) {
	for _, b := range all {
		b.Files = slices.DeleteFunc(slices.Clone(b.Files), func(x blocks.File) bool {
			info, err := os.Stat(filepath.Join(b.Dir(f.blocksDir()), filepath.FromSlash(x.Path)))
			return x.IsData() && err == nil && info.Size() == x.Size
		})
		missing = append(missing, b)
	}
	return missing
}

// fetchTables downloads the state file and the label segments into the staging directory.
func (f *fetch) fetchTables(ctx context.Context) error {
	m, dir := f.offer.manifest, f.stageDir(f.offer)
	if err := f.reserve(m.TableBytes(), dir); err != nil {
		return err
	}
	defer progress.Begin(ctx, "Downloading series", 0, progress.Bytes).End()
	var before int64 // Total size of the completed files.
	for _, x := range m.TableFiles() {
		report := func(n int, have int64) { f.received(n, before+have) }
		if err := f.source().Fetch(ctx, x.Path, x, filepath.Join(dir, x.Path), report); err != nil {
			return err
		}
		before += x.Size
	}
	return nil
}

// source returns the remote file set of the offered snapshot.
func (f *fetch) source() transport.FileSource {
	source := f.sourceOf(f.offer)
	source.Patience = stallTimeout
	source.Failed = func(err error, wait time.Duration) {
		f.metrics.failures.Inc()
		f.withProgress(func(p *protocol.CatchUpProgress) { p.Err = err.Error() })
		f.logger.Warn("Snapshot download interrupted; resuming", append(f.logAttrs(), "err", err, "wait", wait)...)
	}
	return source
}

// received records that n more bytes have arrived, for a total of have.
func (f *fetch) received(n int, have int64) {
	f.withProgress(func(p *protocol.CatchUpProgress) {
		p.FetchedBytes = have
		if n > 0 {
			p.Err = ""
		}
	})
	if n == 0 {
		return
	}
	f.metrics.fetched.Add(float64(n))
	if time.Since(f.logged) >= progressLogInterval {
		f.logged = time.Now()
		f.logger.Info("Snapshot catch-up in progress", f.logAttrs()...)
	}
	failpoint.Point(failpoint.CatchUpFetching)
}

func (f *fetch) statePath() string {
	return filepath.Join(f.stageDir(f.offer), f.offer.manifest.State.Path)
}

func (f *fetch) blocksDir() string { return filepath.Join(f.dir, blocksName) }

// prepareStageDir creates the staging directory, or reuses the one from an earlier attempt at the
// same offer.
func (f *fetch) prepareStageDir() error {
	name := filepath.Join(f.stageDir(f.offer), offerName)
	b, err := os.ReadFile(name)
	if err == nil && bytes.Equal(b, f.offer.raw) || durable.IsSystemError(err) {
		return err
	}
	if err := os.RemoveAll(f.stageDir(f.offer)); err != nil {
		return err
	}
	if err := os.MkdirAll(f.stageDir(f.offer), 0o755); err != nil {
		return err
	}
	return durable.ReplaceFile(name, f.offer.raw)
}

// makePlan decides which blocks to fetch and which to reuse.
func (f *fetch) makePlan(ctx context.Context) (*snapshot.CatchUp, error) {
	f.refreshBase(ctx)
	base := f.openBase(ctx)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	plan, err := snapshot.PlanCatchUp(f.offer.manifest, f.statePath(), base)
	if err != nil {
		return nil, err
	}
	if err := f.removeUnneeded(plan); err != nil {
		return nil, err
	}
	f.withProgress(func(p *protocol.CatchUpProgress) {
		if base != nil && plan.Reason == "" {
			p.FromIndex = base.Index()
		}
		p.FetchBytes, p.KeptBytes = f.offer.manifest.TableBytes()+plan.FetchBytes(), plan.KeepBytes()
	})
	if err := f.reserve(plan.FetchBytes(), f.blocksDir()); err != nil {
		return nil, err
	}
	args := append(f.logAttrs(), "fetch_blocks", len(plan.Fetch), "keep_blocks", len(plan.Keep))
	if plan.Reason != "" {
		args = append(args, "nothing_kept_because", plan.Reason)
	}
	f.logger.Info("Too far behind to replicate from the log; catching up from another node's snapshot", args...)
	return plan, nil
}

// removeUnneeded deletes files from earlier fetches that plan does not need. They waste disk space,
// and they would end up in the snapshot because a block is linked with everything in its directory.
func (f *fetch) removeUnneeded(plan *snapshot.CatchUp) error {
	wanted := make(map[string]bool)
	for _, b := range plan.Fetch {
		for _, x := range b.Files {
			name := filepath.Join(f.blocksDir(), b.ULID.String(), filepath.FromSlash(x.Path))
			wanted[name], wanted[transport.PartOf(name, x)] = true, true
		}
	}
	err := filepath.WalkDir(f.blocksDir(), func(p string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || wanted[p] {
			return err
		}
		return os.Remove(p)
	})
	if errors.Is(err, fs.ErrNotExist) { // Nothing has been fetched yet.
		return nil
	}
	return err
}

// assemble builds the snapshot from fetched and reused blocks.
func (f *fetch) assemble(ctx context.Context, plan *snapshot.CatchUp) error {
	defer progress.Begin(ctx, "Assembling the snapshot", 0, progress.Percent).End()
	dir := f.dataDir(f.offer)
	tmp := dir + durable.TmpSuffix
	if err := os.RemoveAll(tmp); err != nil {
		return err
	}
	if err := os.Mkdir(tmp, 0o755); err != nil {
		return err
	}
	err := plan.Assemble(ctx, tmp, f.blocksDir(), f.statePath())
	f.suspectsBase = err != nil && ctx.Err() == nil && !durable.IsSystemError(err)
	if err != nil {
		return fmt.Errorf("assemble: %w", err)
	}
	// May exist from before a restart, in which case it served as the base.
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	return durable.Rename(tmp, dir)
}
