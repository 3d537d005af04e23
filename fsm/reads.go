// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// MaxTime returns the largest accepted timestamp in milliseconds, or storage.NoTime.
func (f *FSM) MaxTime() int64 { return f.replicated.maxT.Load() }

// Cutoff returns the retention cutoff in milliseconds, or storage.NoTime. Older samples are hidden.
func (f *FSM) Cutoff() int64 { return f.replicated.store.Cutoff() }

// Storage returns the underlying store, for operations that do not involve the log.
func (f *FSM) Storage() *storage.Store { return f.replicated.store }

// Querier implements Prometheus's storage.Queryable over the replicated state.
func (f *FSM) Querier(mint, maxt int64) (promstorage.Querier, error) {
	takeovers := f.local.takeovers.Load()
	q, err := f.replicated.store.Querier(mint, maxt)
	if err == nil && !f.replicated.table.Load().Elections.IsEmpty() {
		return &standbyQuerier{Querier: q, f: f, mint: max(mint, f.Cutoff()), maxt: maxt, latest: q, takeovers: takeovers}, nil
	}
	return q, err
}

// ChunkQuerier implements Prometheus's storage.ChunkQueryable over the replicated state.
func (f *FSM) ChunkQuerier(mint, maxt int64) (promstorage.ChunkQuerier, error) {
	return f.replicated.store.ChunkQuerier(mint, maxt)
}

// ExemplarQuerier implements Prometheus's storage.ExemplarQueryable over the replicated state.
func (f *FSM) ExemplarQuerier(ctx context.Context) (promstorage.ExemplarQuerier, error) {
	return f.replicated.exemplars.ExemplarQuerier(ctx)
}

// ExactQueryable returns a queryable for readers of raw samples, such as remote read. See
// storage.Store.ExactQuerier.
func (f *FSM) ExactQueryable() promstorage.SampleAndChunkQueryable { return exactQueryable{f} }

type exactQueryable struct{ *FSM }

func (q exactQueryable) Querier(mint, maxt int64) (promstorage.Querier, error) {
	return q.replicated.store.ExactQuerier(mint, maxt)
}

// StartTime returns the oldest timestamp that a query can find, in milliseconds, or math.MaxInt64
// if there are no samples.
func (f *FSM) StartTime() (int64, error) {
	return max(f.replicated.store.StartTime(), f.replicated.store.Cutoff()), nil
}

// AppendHorizon returns the timestamp in milliseconds below which appends are no longer accepted,
// or storage.NoTime if there is none. Deletes and imports can still change older data.
func (f *FSM) AppendHorizon() int64 {
	return horizon(f.MaxTime(), storage.NoTime, f.Settings().OutOfOrderWindow)
}

// WriteBlock writes the samples in [m.MinTime, m.MaxTime) as a block into a new directory, which
// the caller must remove. It returns m with the block's statistics filled in. If there are no
// samples, it writes no block. See package blocks.
func (f *FSM) WriteBlock(ctx context.Context, m tsdb.BlockMeta) (dir string, _ tsdb.BlockMeta, err error) {
	tmp, err := os.MkdirTemp(filepath.Join(f.opts.Dir, "live"), "block-")
	if err != nil {
		return "", m, err
	}
	q, err := f.replicated.store.ExactQuerier(m.MinTime, m.MaxTime-1)
	if err == nil {
		all := labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")
		m, err = blocks.Write(ctx, tmp, m, func() promstorage.SeriesSet { return q.Select(ctx, true, nil, all) })
		err = errors.Join(err, q.Close())
	}
	f.StopOnWriteError(err)
	return tmp, m, err
}

// Partitions returns the numbers of the two-hour windows (see compaction.Window) that may contain
// samples. A window maps to true unless its samples are known to be unchanged since the log index
// since.
func (f *FSM) Partitions(since uint64) map[int64]bool {
	all := f.replicated.store.Partitions(since)
	if f.replicated.deletes.newest.Load() > since {
		for w := range all {
			all[w] = true
		}
	}
	return all
}
