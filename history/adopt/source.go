// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package adopt

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/internal/lifecycle/diskbudget"
	"github.com/deucaliondb/deucalion/internal/query/samplecount"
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
// source with the cluster, and saves the result. It returns the number of imported samples, and an
// error if the cluster lacks samples for a reason other than the retention.
func (mg *Migrator) migrate(ctx context.Context, name, head string) (imported uint64, err error) {
	defer os.RemoveAll(mg.workDir())
	s := source{name: name, dirs: []string{filepath.Join(mg.opts.Dir, name)}}
	if name == walName {
		err = mg.retry(ctx, name, func() error {
			return mg.opts.Cluster.DiskBudget().ReserveWhile(ctx, diskbudget.Import, func(ctx context.Context) error {
				h, err := ReplayHead(ctx, mg.opts.Dir, filepath.Join(mg.workDir(), "head"))
				s.dirs, s.corruption = h.Blocks, h.Corruption
				if err != nil {
					_ = os.RemoveAll(mg.workDir()) // Free the space until the next attempt.
				}
				return err
			})
		})
	} else if mg.state.Sources[name] == nil {
		err = mg.retry(ctx, name, func() error { return mg.checkSpaceToCopy(name) })
	}
	if err != nil {
		return 0, err
	}
	r := record{From: math.MaxInt64}
	known := mg.state.Sources[name]
	if known != nil {
		r = *known
	}
	var problem error
	err = mg.retry(ctx, name, func() error {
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
	} else if !slices.Contains(mg.state.Blocks, name) {
		mg.state.Blocks = append(mg.state.Blocks, name)
	}
	mg.save(ctx)
	return imported, errors.Join(s.corruption, problem)
}

// importGap imports the samples of s before r.From, as far back as the cluster accepts them, and
// updates r.
func (mg *Migrator) importGap(ctx context.Context, s source, r *record) (uint64, error) {
	retention := mg.opts.Imports.Retention()
	from := retention.Cutoff
	if mg.hasBucket(retention) {
		from = math.MinInt64
	}
	var dirs []string
	want, newest := uint64(0), int64(math.MinInt64)
	r.MinTime, r.MaxTime = math.MaxInt64, math.MinInt64
	for _, dir := range s.dirs {
		all, err := samplecount.Count(ctx, dir, math.MinInt64, math.MaxInt64)
		if err != nil {
			return 0, markPermanent(err)
		}
		r.MinTime, r.MaxTime = min(r.MinTime, all.MinTime), max(r.MaxTime, all.MaxTime)
		alreadyImported := max(from, all.MinTime) >= r.From
		expired := all.MaxTime < from
		if alreadyImported || expired || all.Samples == 0 {
			continue
		}
		if all.MaxTime >= r.From {
			if dir, all, err = mg.trim(ctx, dir, from, r.From); err != nil {
				return 0, err
			}
		}
		if all.Samples > 0 {
			dirs, want, newest = append(dirs, dir), want+all.Samples, max(newest, all.MaxTime)
		}
	}
	report := &imports.Report{}
	if len(dirs) > 0 {
		var err error
		if report, err = mg.opts.Imports.ImportBlocks(imports.WithDedup(ctx, mg.state.dedupFor(s.name, *r)), dirs...); err != nil {
			if mg.opts.FSM.Cutoff() > newest && !mg.hasBucket(retention) {
				// The samples expired during the import, so the retry skips them.
				return mg.importGap(ctx, s, r)
			}
			return 0, err
		}
		if got := report.Samples + report.Expired; got != want {
			return 0, fmt.Errorf("%w: the import counted %d samples instead of %d", imports.ErrRejected, got, want)
		}
		mg.logger.Info("Imported Prometheus samples",
			"from", s.name, "samples", report.Samples, "duplicates", report.Duplicates, "deduplicated", report.Deduplicated,
			"expired", report.Expired)
	}
	r.Deduplicated += report.Deduplicated
	r.ExpiredByPolicy += report.ExpiredByPolicy
	r.From = min(r.From, from)
	return report.Samples, nil
}

// trim returns a view of the block in dir that has only the samples in [from, to).
func (mg *Migrator) trim(ctx context.Context, dir string, from, to int64) (view string, s samplecount.Stats, err error) {
	view = filepath.Join(mg.workDir(), "trimmed", filepath.Base(dir))
	if err := errors.Join(os.RemoveAll(view), mirror(dir, view)); err != nil {
		return "", s, markPermanent(err)
	}
	b, err := tsdb.OpenBlock(nil, view, nil, nil)
	if err != nil {
		return "", s, markPermanent(err)
	}
	all := labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")
	if err = b.Delete(ctx, to, math.MaxInt64, all); err == nil && from > b.MinTime() {
		err = b.Delete(ctx, math.MinInt64, from-1, all)
	}
	if err = errors.Join(err, b.Close()); err == nil {
		s, err = samplecount.Count(ctx, view, math.MinInt64, math.MaxInt64)
	}
	return view, s, markPermanent(err)
}

// verify looks up the samples of s in this node's replica, and returns a non-nil problem if some
// are missing. It skips the samples that the previous record, if any, has verified. It also skips
// samples older than the cutoff: they are not on the nodes, and the import verifies their upload.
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
	for _, dir := range s.dirs {
		n, err := samplecount.Missing(ctx, dir, max(from, retention.Cutoff), to, q, policy.Cutoff)
		if err != nil {
			return nil, fmt.Errorf("compare the samples with the cluster: %w", err)
		}
		missing += n
	}
	neverVerified := previous != nil && !previous.Verified
	unverifiedBeforeCutoff := neverVerified && max(previous.From, r.MinTime) < retention.Cutoff
	switch {
	case missing > deduplicated:
		return fmt.Errorf("%d of its %w", missing-deduplicated, errMissing), nil
	case unverifiedBeforeCutoff && mg.hasBucket(retention):
		return errUnverified, nil
	}
	return nil, nil
}
