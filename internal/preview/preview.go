// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package preview estimates how much data each rule of a retention policy would remove. It reads
// the indexes of the blocks, but hardly any samples.
package preview

import (
	"context"
	"errors"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/internal/expiry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/view"
)

// Result is the effect of a policy, in addition to the deletes and the retention that are already in
// effect.
type Result struct {
	// Rules ends with the default rule, which stands for the cluster's retention time.
	Rules []Effect `json:"rules"`
	// Warnings describe rules that are probably mistakes.
	Warnings []string `json:"warnings,omitempty"`
}

// Effect is the data that one rule would remove.
type Effect struct {
	Rule expiry.Rule `json:"rule"`
	// Series is the number of series that would lose samples.
	Series int64 `json:"series"`
	// LocalBytes and BucketBytes are the compressed sizes of those samples on one node and in object
	// storage.
	LocalBytes  int64 `json:"local_bytes"`
	BucketBytes int64 `json:"bucket_bytes"`
}

// Location says whose space the samples of a source take up.
type Location int

// Values of Location.
const (
	Local Location = iota
	Bucket
	// ReadOnly is a block in object storage that the cluster queries but does not rewrite.
	ReadOnly
)

// Estimator adds up the effect of a policy on blocks and memtables.
type Estimator struct {
	policy  expiry.Policy
	effects []Effect
	series  []distinct
}

// New returns an Estimator for a policy with its cutoffs.
func New(p expiry.Policy) *Estimator {
	return &Estimator{policy: p, effects: make([]Effect, len(p)), series: make([]distinct, len(p))}
}

// Result returns the totals.
func (e *Estimator) Result() *Result {
	for i, r := range e.policy {
		e.effects[i].Rule, e.effects[i].Series = r, e.series[i].count()
	}
	return &Result{Rules: e.effects}
}

// Add counts the samples of a source from mint on that the policy would remove.
func (e *Estimator) Add(ctx context.Context, s *view.Source, mint int64, where Location) error {
	return e.add(ctx, e.policy, s, mint, where)
}

// AddWhole counts all samples of a block that would expire as a whole, each under its rule.
func (e *Estimator) AddWhole(ctx context.Context, s *view.Source, where Location) error {
	passed := slices.Clone(e.policy)
	for i := range passed {
		passed[i].Cutoff = s.MaxTime + 1
	}
	return e.add(ctx, passed, s, storage.NoTime, where)
}

func (e *Estimator) add(ctx context.Context, policy expiry.Policy, s *view.Source, mint int64, where Location) error {
	var matching []index.Postings
	for _, d := range storage.NewExpiry(policy).Pending(max(s.MinTime, mint), s.MaxTime+1, 0) {
		matching = append(matching, d.Postings(ctx, s.Index))
	}
	if len(matching) == 0 {
		return nil
	}
	p := index.Merge(ctx, matching...)
	if s.Ahead != nil {
		p = s.Ahead(p, false)
	}
	sizer := &sizer{source: s}
	var b labels.ScratchBuilder
	var metas []chunks.Meta
	for p.Next() {
		if err := errors.Join(s.Index.Series(p.At(), &b, &metas), ctx.Err()); err != nil {
			return err
		}
		ls := b.Labels()
		rule := policy.Find(ls)
		bytes, found, err := sizer.expired(ctx, p.At(), ls, metas, mint, policy[rule].Cutoff)
		if err != nil {
			return err
		}
		if found {
			e.series[rule].add(ls.Hash())
		}
		switch where {
		case Local:
			e.effects[rule].LocalBytes += bytes
		case Bucket:
			e.effects[rule].BucketBytes += bytes
		}
	}
	return p.Err()
}

// sizer finds the sizes of the chunks of one source. Series must be visited in the order of their
// refs.
type sizer struct {
	source *view.Source
	all    index.Postings // All series of a block. Nil until it is needed.
	b      labels.ScratchBuilder
	next   []chunks.Meta
}

// expired returns the size of the visible samples of a series in [from, to), and whether there are
// any. It assumes that the samples of a chunk are evenly spaced.
func (z *sizer) expired(
	ctx context.Context, ref promstorage.SeriesRef, ls labels.Labels, metas []chunks.Meta, from, to int64,
) (bytes int64, found bool, err error) {
	var hidden tombstones.Intervals
	if z.source.Gone != nil {
		if hidden, err = z.source.Gone(ref, ls); err != nil {
			return 0, false, err
		}
	}
	for i, m := range metas {
		first, end := max(m.MinTime, from), min(m.MaxTime+1, to)
		if first >= end {
			continue
		}
		span := end - first
		for _, h := range hidden {
			span -= max(0, min(h.Maxt, end-1)+1-max(h.Mint, first))
		}
		if span <= 0 {
			continue
		}
		size, err := z.size(ctx, ref, metas[i:])
		if err != nil {
			return 0, false, err
		}
		bytes, found = bytes+int64(float64(size)*float64(span)/float64(m.MaxTime+1-m.MinTime)), true
	}
	return bytes, found, nil
}

// size returns the size of rest[0], where rest are the remaining chunks of the series ref. The
// chunks of a block are stored in the order of the index, so the next one usually reveals the size.
func (z *sizer) size(ctx context.Context, ref promstorage.SeriesRef, rest []chunks.Meta) (int, error) {
	following := rest[1:]
	if z.source.Mapped && len(following) == 0 {
		if err := z.loadNextSeries(ctx, ref); err != nil {
			return 0, err
		}
		following = z.next
	}
	if z.source.Mapped && len(following) > 0 {
		segment, start := chunks.BlockChunkRef(rest[0].Ref).Unpack()
		if nextSegment, end := chunks.BlockChunkRef(following[0].Ref).Unpack(); nextSegment == segment && end > start {
			return end - start, nil
		}
	}
	c, _, err := z.source.Chunks.ChunkOrIterable(rest[0])
	if c == nil || err != nil { // Out-of-order samples in a memtable have no chunk yet.
		return 0, err
	}
	return len(c.Bytes()), nil
}

// loadNextSeries sets z.next to the chunks of the series after ref, if there is one.
func (z *sizer) loadNextSeries(ctx context.Context, ref promstorage.SeriesRef) (err error) {
	if z.all == nil {
		name, value := index.AllPostingsKey()
		if z.all, err = z.source.Index.Postings(ctx, name, value); err != nil {
			return err
		}
	}
	if z.next = slices.Delete(z.next, 0, len(z.next)); !z.all.Seek(ref + 1) {
		return z.all.Err()
	}
	return z.source.Index.Series(z.all.At(), &z.b, &z.next)
}
