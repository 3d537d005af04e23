// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"context"
	"errors"
	"io"
	"math"
	"slices"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
)

// tier is a diskTier or a memoryTier.
type tier interface {
	storage.SampleAndChunkQueryable
	storage.AppendableV2
	io.Closer
	Head() *tsdb.Head
	Delete(ctx context.Context, mint, maxt int64, matchers ...*labels.Matcher) error
	// bounds returns the closed time range of the samples. An empty tier has mint > maxt.
	bounds() (mint, maxt int64)
	state() *tierState
}

// tierState is what the store keeps for each tier.
type tierState struct {
	refs       refSpace
	lastDelete uint64 // The log index of the last delete that was applied to the tier.
}

func (s *tierState) state() *tierState { return s }

// tiers holds the samples of the local store. New ones go to the disk until it is low or fails, and
// from then on to memory. At least one tier is open, and each is set only once.
type tiers struct {
	disk   atomic.Pointer[diskTier]
	memory atomic.Pointer[memoryTier]
}

func (t *tiers) all() (open []tier) {
	if d := t.disk.Load(); d != nil {
		open = append(open, d)
	}
	if m := t.memory.Load(); m != nil {
		open = append(open, m)
	}
	return open
}

// writable returns the tier for new samples.
func (t *tiers) writable() tier {
	if m := t.memory.Load(); m != nil {
		return m
	}
	return t.disk.Load()
}

// Bounds returns the closed time range of the samples. Without samples, mint exceeds maxt.
func (t *tiers) Bounds() (mint, maxt int64) {
	mint, maxt = math.MaxInt64, math.MinInt64
	for _, x := range t.all() {
		from, to := x.bounds()
		mint, maxt = min(mint, from), max(maxt, to)
	}
	return mint, maxt
}

// BlockOf returns the directory of a block that has exactly the samples in a closed range, or "".
func (t *tiers) BlockOf(mint, maxt int64) string {
	d := t.disk.Load()
	inHead := func(x tier) bool { return x.Head().OverlapsClosedInterval(mint, maxt) }
	if d == nil || slices.ContainsFunc(t.all(), inHead) {
		return ""
	}
	found := slices.DeleteFunc(slices.Clone(d.Blocks()), func(b *tsdb.Block) bool { return !b.OverlapsClosedInterval(mint, maxt) })
	if len(found) != 1 || found[0].MinTime() < mint || found[0].MaxTime() > maxt+1 || found[0].Meta().Stats.NumTombstones > 0 {
		return ""
	}
	return found[0].Dir()
}

func (t *tiers) Querier(mint, maxt int64) (storage.Querier, error) {
	all, err := openEach(t.all(), func(x tier) (storage.Querier, error) { return x.Querier(mint, maxt) })
	return storage.NewMergeQuerier(all, nil, storage.ChainedSeriesMerge), err
}

func (t *tiers) ChunkQuerier(mint, maxt int64) (storage.ChunkQuerier, error) {
	all, err := openEach(t.all(), func(x tier) (storage.ChunkQuerier, error) { return x.ChunkQuerier(mint, maxt) })
	return storage.NewMergeChunkQuerier(all, nil, storage.NewCompactingChunkSeriesMerger(storage.ChainedSeriesMerge)), err
}

func openEach[T any, Q io.Closer](from []T, open func(T) (Q, error)) (queriers []Q, _ error) {
	for _, x := range from {
		q, err := open(x)
		if err != nil {
			return nil, errors.Join(err, closeEach(queriers))
		}
		queriers = append(queriers, q)
	}
	return queriers, nil
}

func closeEach[C io.Closer](all []C) (err error) {
	for _, c := range all {
		err = errors.Join(err, c.Close())
	}
	return err
}
