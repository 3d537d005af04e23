// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/exemplars"
	"github.com/deucaliondb/deucalion/fsm/families"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage"
)

// seriesPerTick keeps the progress reports from slowing down the loading of series.
const seriesPerTick = 1000

// readSnapshot loads the snapshot in dir without changing the state. The caller must close samples
// if they are not nil, even after an error.
//
// The memtable is loaded last, and shares the labels of the series table.
func (f *FSM) readSnapshot(
	ctx context.Context, dir string, m snapshot.Manifest, streamed *streamedTables,
) (t *seriestable.Table, st *snapshot.State, samples *storage.Content, err error) {
	isStart := f.SeriesCount() == 0
	if isStart {
		defer memory.BeginLoad()()
	}
	if t, st, err = f.readState(ctx, dir, m, streamed); err != nil {
		return nil, nil, nil, err
	}
	samples, err = f.replicated.store.LoadContext(ctx, filepath.Join(dir, snapshot.BlocksName), m.Blocks, labelInterner(t), labelsByID(t))
	return t, st, samples, err
}

// labelInterner returns a function that returns the table's own copy of a label set, or its argument
// if the table does not have that series.
func labelInterner(t *seriestable.Table) func(labels.Labels) labels.Labels {
	find := t.Finder()
	return func(ls labels.Labels) labels.Labels {
		if s := find(ls); s != nil {
			return s.Labels
		}
		return ls
	}
}

// labelsByID returns a function that resolves the series IDs in a memtable file.
func labelsByID(t *seriestable.Table) func(uint64) (labels.Labels, error) {
	return func(id uint64) (labels.Labels, error) {
		s := t.ByID(id)
		if s == nil {
			return labels.EmptyLabels(), fmt.Errorf("%w: series %d is not in the state file", snapshot.ErrUnusable, id)
		}
		return s.Labels, nil
	}
}

// readState reads everything from a snapshot except the samples.
func (f *FSM) readState(ctx context.Context, dir string, m snapshot.Manifest, streamed *streamedTables) (*seriestable.Table, *snapshot.State, error) {
	t := seriestable.New(f.local.sums, f.opts.hashClasses)
	var series int
	for _, x := range m.Labels {
		series += x.Series
	}
	t.Reserve(series)
	step := progress.Begin(ctx, "Loading series", int64(series), "series")
	defer step.End()
	var loaded int64
	// During a catch-up the old table stays in memory until the new one is complete. Most series
	// are in both, so they share their labels.
	internOld, internNew := labelInterner(f.replicated.table.Load()), labelInterner(t)
	st, err := snapshot.StreamState(dir, snapshot.Sinks{
		Series: func(s snapshot.Series) {
			s.Labels = internOld(s.Labels)
			t.Restore(s)
			loaded++
			if loaded%seriesPerTick == 0 {
				step.Add(seriesPerTick)
			}
		},
		Exemplar: func(x snapshot.Exemplar) {
			x.Series = internNew(x.Series)
			streamed.exemplars.Add(x)
		},
		Generation: streamed.nextGeneration,
	})
	if err != nil {
		return nil, nil, err
	}
	h := st.Header
	t.NextID = h.NextID
	if h.Index != m.Index || h.Term != m.Term {
		return nil, nil, fmt.Errorf("%w: the manifest has index %d, but the state has index %d",
			snapshot.ErrUnusable, m.Index, h.Index)
	}
	t.Senders.Reset(h.Replicas, h.LastReplica)
	return t, st, errors.Join(t.ResetOwners(st.Owners), t.ResetPairs(st.Pairs), t.ResetElections(st.Elections))
}

// streamedTables receives the exemplars and metadata of a snapshot in their final form, so that a
// restore needs no intermediate copy of them.
type streamedTables struct {
	exemplars                  *exemplars.RingBuilder
	oldMetadata, youngMetadata *families.Generation
}

func newStreamedTables() *streamedTables {
	return &streamedTables{exemplars.NewRingBuilder(), &families.Generation{}, &families.Generation{}}
}

// nextGeneration starts a generation of metadata and returns the function that fills it.
func (s *streamedTables) nextGeneration() func(entry.Metadata) {
	s.oldMetadata, s.youngMetadata = s.youngMetadata, &families.Generation{}
	return func(m entry.Metadata) { s.youngMetadata.Add(m) }
}
