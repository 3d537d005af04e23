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

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockfile"
)

// errDeletesUnknown means that a source cannot be imported without the risk of undoing a delete.
var errDeletesUnknown = fmt.Errorf("%w: its samples are left out, because the cluster no longer knows all deletes that they have missed",
	imports.ErrRejected)

// holdDeletes makes the cluster remember its deletes, or no longer.
func (mg *Migrator) holdDeletes(hold bool) {
	switch {
	case hold && mg.releaseDeletes == nil:
		mg.releaseDeletes = mg.opts.FSM.HoldDeletes()
	case !hold && mg.releaseDeletes != nil:
		mg.releaseDeletes()
		mg.releaseDeletes = nil
	}
}

// needsDeletes reports whether samples of the data directory may still enter the cluster. That goes
// for imported samples too, because the retention can drop them and then be raised.
func (mg *Migrator) needsDeletes(d Directory) bool {
	mayEnter := func(name string) bool {
		_, complete := mg.opts.FSM.DeletesAfter(mg.recordOf(name).DeletesAfter)
		return complete
	}
	return mg.watcher.hasUnsettled() || len(d.Unreadable) > 0 || slices.ContainsFunc(sources(d), mayEnter)
}

// outside returns the deletes that leave only the samples in [from, to) of a block with the given
// samples.
func outside(s blockfile.SampleStats, from, to int64) (deletes []storage.Deletion) {
	all := [][]*labels.Matcher{{labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")}}
	if s.MinTime < from {
		deletes = append(deletes, storage.Deletion{Mint: math.MinInt64, Maxt: from - 1, Selectors: all})
	}
	return append(deletes, storage.Deletion{Mint: to, Maxt: math.MaxInt64, Selectors: all})
}

// without returns a view of the block in dir that lacks the deleted samples. The view is valid until
// the next call for the same block.
func (mg *Migrator) without(ctx context.Context, dir string, deletes []storage.Deletion) (view string, err error) {
	if len(deletes) == 0 {
		return dir, nil
	}
	view = filepath.Join(mg.workDir(), "trimmed", filepath.Base(dir))
	if err := errors.Join(os.RemoveAll(view), mirror(dir, view)); err != nil {
		return "", markPermanent(err)
	}
	// TSDB would write through a link to this file, which a crash of Prometheus can leave behind.
	if err := os.RemoveAll(filepath.Join(view, "tombstones.tmp")); err != nil {
		return "", markPermanent(err)
	}
	return view, markPermanent(storage.DeleteFromBlock(ctx, view, deletes))
}

// countWithout is like without, and also describes the samples of the view. all describes those of
// the block.
func (mg *Migrator) countWithout(
	ctx context.Context, dir string, all blockfile.SampleStats, deletes []storage.Deletion,
) (view string, left blockfile.SampleStats, err error) {
	if view, err = mg.without(ctx, dir, deletes); err != nil || view == dir {
		return view, all, err
	}
	left, err = blockfile.CountSamples(ctx, view, math.MinInt64, math.MaxInt64)
	return view, left, markPermanent(err)
}
