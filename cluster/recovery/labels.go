// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package recovery

import (
	"context"
	"os"
	"path/filepath"
	"strconv"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/storage"
)

// withLabels fills in the labels that the state file of s leaves to the segments. It omits the series
// whose labels are lost, and reuses the memory of its argument.
func (s *source) withLabels(series []snapshot.Series) (kept []snapshot.Series, err error) {
	segments := snapshot.NewLabelReader(s.Dir)
	defer segments.Close()
	kept = series[:0]
	for _, x := range series {
		err = nil
		if x.Labels.IsEmpty() {
			x.Labels, err = segments.Get(x.ID)
		}
		switch {
		case err == nil:
			kept = append(kept, x)
		case !isLoss(err):
			return nil, err
		}
	}
	return kept, nil
}

// copyMemtable returns a copy of the memtable file b that has its own labels, because it may be
// combined with a state that has other series IDs. lost is the time range of b if the labels of some
// series are lost.
func (r *replay) copyMemtable(ctx context.Context, s *source, b block) (_ block, lost tombstones.Intervals, _ error) {
	dir, err := os.MkdirTemp(r.scratch, "memtable")
	if err != nil {
		return b, nil, err
	}
	segments := snapshot.NewLabelReader(s.Dir)
	defer segments.Close()
	f, err := storage.CopyMemtable(ctx, filepath.Dir(b.dir), dir, b.Files, nil, func(id uint64) (labels.Labels, error) {
		ls, err := segments.Get(id)
		if isLoss(err) {
			lost = tombstones.Intervals{timeRange(b.Files)}
		}
		return ls, unlessLoss(err)
	})
	return block{f, f.Dir(dir)}, lost, err
}

// placeholderLabels stands in for the label segments while only the structure of a memtable file
// matters.
func placeholderLabels(id uint64) (labels.Labels, error) {
	return labels.FromStrings("id", strconv.FormatUint(id, 10)), nil
}
