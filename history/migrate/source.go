// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

var (
	// errMissing means that the cluster lacks samples that were imported.
	errMissing = errors.New("samples are missing in the cluster")
	// errUnverified means that samples older than the local retention may be in object storage, but
	// their upload was never verified.
	errUnverified = errors.New("cannot confirm that its samples before the local retention reached the object storage")
)

// source is a block, or the write-ahead log in the form of blocks.
type source struct {
	name string
	dirs []string
	// corruption is set if only part of the source could be read.
	corruption error
}

// migrate imports the samples of a source that the cluster has not received yet, compares the
// source with the cluster, and records the result. It returns the number of imported samples, and an
// error if the cluster lacks samples for a reason other than the retention.
func (mg *Migrator) migrate(ctx context.Context, name, head string) (imported uint64, err error) {
	defer os.RemoveAll(mg.workDir())
	s := source{name: name, dirs: []string{filepath.Join(mg.opts.Dir, name)}}
	early := mg.earlyHead
	mg.earlyHead = nil // Its files are in the work directory.
	if name == walName && early != nil {
		s.dirs, s.corruption = early.Blocks, early.Corruption
	} else if name == walName {
		err = mg.retrySource(ctx, name, func() error {
			return mg.opts.FSM.Storage().DiskBudget().ReserveWhile(ctx, diskbudget.Import, func(ctx context.Context) error {
				h, err := replayGuarded(ctx, mg.opts.Dir, false)
				s.dirs, s.corruption = h.Blocks, h.Corruption
				return err
			})
		})
	} else if mg.state.Sources[name] == nil {
		err = mg.retry(ctx, name, func() error { return mg.checkSpaceToCopy(name) })
	}
	if err != nil {
		return 0, err
	}
	r, known := mg.recordOf(name), mg.state.Sources[name]
	if known == nil {
		r.MigratedAt = time.Now().UnixMilli()
	}
	var problem error
	err = mg.retrySource(ctx, name, func() error {
		if r.Added && known == nil {
			if err := checkTombstones(s.dirs[0]); err != nil {
				return err
			}
		}
		n, err := mg.importGap(ctx, s, &r)
		imported += n
		needsVerification := n > 0 || !r.Verified
		if err == nil && needsVerification {
			problem, err = mg.verify(ctx, s, r, known)
			r.Verified = err == nil && problem == nil && s.corruption == nil
		}
		return err
	})
	if err != nil {
		return imported, err
	}
	mg.state.Sources[name] = &r
	if name == walName {
		mg.state.Head = head
		_ = forgetReplay(mg.opts.Dir) // At worst, the next start replays the log for nothing.
	}
	return imported, errors.Join(s.corruption, problem)
}

// gap is the part of a source that is due for an import.
type gap struct {
	dirs    []string // Blocks, or views of them.
	samples uint64
	newest  int64
	deleted uint64 // The number of samples that dirs lack because of the cluster's deletes.
}

// findGap returns the samples of s in [from, r.From) that are not deleted, and sets the time range of
// r. It may also return older samples, which the import leaves out.
func (mg *Migrator) findGap(ctx context.Context, s source, r *record, from int64, deletes []storage.Deletion) (gap, error) {
	g := gap{newest: math.MinInt64}
	r.MinTime, r.MaxTime = math.MaxInt64, math.MinInt64
	for _, dir := range s.dirs {
		all, err := blockfile.CountSamples(ctx, dir, math.MinInt64, math.MaxInt64)
		if err != nil {
			return gap{}, markPermanent(err)
		}
		r.MinTime, r.MaxTime = min(r.MinTime, all.MinTime), max(r.MaxTime, all.MaxTime)
		alreadyImported := max(from, all.MinTime) >= r.From
		expired := all.MaxTime < from
		if alreadyImported || expired || all.Samples == 0 {
			continue
		}
		var trims []storage.Deletion
		if all.MaxTime >= r.From {
			trims = outside(all, from, r.From)
		}
		view, due, err := mg.countWithout(ctx, dir, all, trims)
		left := due
		if err == nil && len(deletes) > 0 {
			view, left, err = mg.countWithout(ctx, dir, all, slices.Concat(trims, deletes))
		}
		if err != nil {
			return gap{}, err
		}
		g.deleted += due.Samples - left.Samples
		if left.Samples > 0 {
			g.dirs, g.samples, g.newest = append(g.dirs, view), g.samples+left.Samples, max(g.newest, left.MaxTime)
		}
	}
	return g, nil
}

// importGap imports the samples of s before r.From, as far back as the cluster accepts them and
// except for the deleted ones, and updates r.
func (mg *Migrator) importGap(ctx context.Context, s source, r *record) (uint64, error) {
	retention := mg.opts.Imports.Retention()
	from := retention.Cutoff
	if mg.hasBucket(retention) {
		from = math.MinInt64
	}
	applied, _ := mg.opts.FSM.Applied()
	deletes, complete, err := imports.MissedDeletes(mg.opts.FSM, r.DeletesAfter)
	if err != nil {
		return 0, err
	}
	g, err := mg.findGap(ctx, s, r, from, deletes)
	if err != nil {
		return 0, err
	}
	report := &imports.Report{}
	if len(g.dirs) > 0 {
		if !complete {
			return 0, errDeletesUnknown
		}
		options := imports.Options{Dedup: mg.state.dedupFor(s.name, *r), DeletesApplied: &applied}
		if report, err = mg.opts.Imports.ImportBlocks(ctx, options, g.dirs...); err != nil {
			if mg.opts.FSM.Cutoff() > g.newest && !mg.hasBucket(retention) {
				// The samples expired during the import, so the retry skips them.
				return mg.importGap(ctx, s, r)
			}
			return 0, err
		}
		got := report.Samples + report.Expired + report.Invalid
		if got != g.samples {
			return 0, fmt.Errorf("%w: the import counted %d samples instead of %d", imports.ErrRejected, got, g.samples)
		}
		mg.logger.Info("Imported Prometheus samples",
			"from", s.name, "samples", report.Samples, "duplicates", report.Duplicates, "deduplicated", report.Deduplicated,
			"expired", report.Expired)
	}
	if g.deleted > 0 {
		dir := mg.opts.Dir
		if s.name != walName {
			dir = s.dirs[0]
		}
		mg.logger.Warn("Prometheus samples that match a delete of the cluster are left out",
			"from", s.name, "samples", g.deleted, "remedy", "if you want these samples, run deucalion import on "+dir)
	}
	r.Deduplicated += report.Deduplicated
	r.Invalid += report.Invalid
	r.ExpiredByPolicy += report.ExpiredByPolicy
	r.From = min(r.From, from)
	return report.Samples, nil
}

// verify looks up the samples of s in this node's replica, and returns a non-nil problem if some
// are missing and not deleted. It skips the samples that the previous record, if any, has verified.
// It also skips samples older than the cutoff: they are not on the nodes, and the import verifies
// their upload.
func (mg *Migrator) verify(ctx context.Context, s source, r record, previous *record) (problem, err error) {
	to, deduplicated := r.MaxTime, r.Deduplicated
	if previous != nil && previous.Verified {
		to, deduplicated = min(to, previous.From-1), deduplicated-previous.Deduplicated
	}
	from, missing := max(r.From, r.MinTime), uint64(0)
	if from > to {
		return nil, nil
	}
	q, err := mg.opts.FSM.ChunkQuerier(from, to)
	if err != nil {
		return nil, err
	}
	defer q.Close()
	// Read the retention after creating the querier, so that this cutoff is at least as recent as
	// the one by which the querier hides samples.
	retention, policy := mg.opts.Imports.Retention(), mg.opts.FSM.RetentionState().Hiding()
	deletes, _, err := imports.MissedDeletes(mg.opts.FSM, r.DeletesAfter) // Likewise.
	if err != nil {
		return nil, err
	}
	for _, dir := range s.dirs {
		view, err := mg.without(ctx, dir, deletes)
		if err != nil {
			return nil, err
		}
		n, err := blockfile.MissingSamples(ctx, view, max(from, retention.Cutoff), to, q, policy.Cutoff)
		if err != nil {
			return nil, fmt.Errorf("compare the samples with the cluster: %w", err)
		}
		missing += n
	}
	neverVerified := previous != nil && !previous.Verified
	unverifiedBeforeCutoff := neverVerified && max(previous.From, r.MinTime) < retention.Cutoff
	switch {
	case missing > deduplicated+r.Invalid:
		return fmt.Errorf("%d of its %w", missing-deduplicated-r.Invalid, errMissing), nil
	case r.Invalid > 0:
		return fmt.Errorf("%d of its samples were left out: %w", r.Invalid, storage.ErrInvalidHistogram), nil
	case unverifiedBeforeCutoff && mg.hasBucket(retention):
		return errUnverified, nil
	}
	return nil, nil
}
