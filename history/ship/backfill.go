// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ship

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/internal/kv"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/plan"
	"github.com/deucaliondb/deucalion/storage/view"
)

// Backfiller backfills long-term storage: it uploads imported samples that are older than the local
// retention directly to the bucket. It works on any node. Samples that are already in the bucket
// take precedence.
type Backfiller struct {
	Open func() (objstore.Bucket, error)
	FSM  *fsm.FSM
	// Appendable commits changes to the catalog. It is usually the *cluster.Node.
	Appendable kv.Writer
	Labels     func() labels.Labels // Returns the external labels in effect.
	Dir        string               // A scratch directory with enough space for one block.
}

// Put uploads the samples of the block in dir that are older than before. It rounds before up to a
// two-hour boundary, so it may also upload some later samples.
func (bf *Backfiller) Put(ctx context.Context, dir string, before int64) error {
	b, err := tsdb.OpenBlock(nil, dir, nil, nil)
	if err != nil {
		return err
	}
	defer b.Close()
	end := min(before, b.MaxTime())
	end = (plan.Window(end-1, plan.Partition) + 1) * plan.Partition
	for from := plan.Window(b.MinTime(), compactionWindow) * compactionWindow; from < end; from += compactionWindow {
		if err := bf.put(ctx, b, from, min(from+compactionWindow, end)); err != nil {
			return fmt.Errorf("upload old samples: %w", err)
		}
	}
	return nil
}

// put uploads the samples of b in [from, to) as one block, and adds that block to the catalog.
func (bf *Backfiller) put(ctx context.Context, b *tsdb.Block, from, to int64) (err error) {
	origin := originOf(bf.FSM)
	origin.Imported = true
	dir, err := os.MkdirTemp(bf.Dir, "block-*")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	q, err := tsdb.NewBlockQuerier(b, from, to-1)
	if err != nil {
		return err
	}
	all := labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")
	m, err := blocks.Write(ctx, dir, tsdb.BlockMeta{MinTime: from, MaxTime: to}, func() storage.SeriesSet {
		return view.WithoutStartTimestamps(q.Select(ctx, true, nil, all))
	})
	if err = errors.Join(err, q.Close()); err != nil || m.Stats.NumSamples == 0 {
		return err
	}
	in, err := bf.Open()
	if err != nil {
		return err
	}
	c, err := catalog.Of(bf.FSM)
	if err != nil {
		return err
	}
	u := uploader{bucket.TimeoutBucket{Bucket: in}, bf.Appendable, catalog.ScopeOf(bf.Labels())}
	if err := requireRecord(ctx, u.store, c); err != nil {
		return err
	}
	block, err := u.upload(ctx, c, dir, newMeta(m, bf.Labels(), origin), nil)
	if err != nil {
		return err
	}
	if bf.FSM.Settings().MinVersion < entry.LevelOwnership {
		block.Owner = catalog.Unclassified // Older nodes must be able to decode the block list.
	}
	var changes kv.Changes
	catalog.AddBlocks(&changes, block.ULID, *block)
	kv.HistoryUploading.Delete(&changes, block.ULID.String())
	return put(ctx, bf.Appendable, changes)
}
