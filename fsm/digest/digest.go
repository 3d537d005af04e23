// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package digest hashes the replicated state. Nodes at the same log index must get
// the same, whatever the layout of their files: what a layout may change is left out.
package digest

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
)

// Range is the digest of the samples of a range.
type Range struct {
	entry.TimeRange
	Series  uint64 `json:"series"`
	Samples uint64 `json:"samples"`
	Hash    string `json:"hash"`
}

// State hashes what must be equal on all nodes and is not a sample. Index and
// term are left out: those of the entry are the same by themselves. So are the
// pending cleans, which are how far this node is, and the list of deletes, of
// which a node that came from an old snapshot knows less.
func State(ctx context.Context, s *snapshot.State, p *Pacer) (string, error) {
	h := newHasher()
	c := s.Header
	for _, v := range []int64{c.MaxT, c.Cutoff, c.StoredTo, int64(c.NextID), int64(c.Settings.OutOfOrderWindow), c.Settings.MaxExemplars, int64(c.Settings.MinVersion)} {
		h.i64(v)
	}
	h.str(c.Settings.ClusterID)
	if s := c.Settings.ReplicaLabels; s != "" { // likewise
		h.str(s)
	}
	if ls := c.Settings.ExternalLabels; !ls.IsEmpty() { // else the hash is that of versions which do not know them
		h.labels(ls)
	}
	if c.Settings.Bucket { // false below entry.LevelOwnership, so older releases get the same hash
		h.str("bucket")
		h.i64(int64(c.Settings.BucketRetention))
	}
	h.u64(uint64(len(c.Requests)))
	for _, id := range c.Requests {
		h.str(id)
	}
	h.u64(uint64(len(s.Series)))
	for _, x := range s.Series {
		h.u64(x.ID)
		h.i64(x.LastT)
		h.u64(uint64(x.Kind))
		h.labels(x.Labels)
		if err := p.Step(ctx); err != nil {
			return "", err
		}
	}
	h.u64(uint64(len(s.Exemplars)))
	for _, x := range s.Exemplars {
		h.labels(x.Series)
		h.labels(x.Labels)
		h.i64(x.Ts)
		h.f64(x.Value)
		if err := p.Step(ctx); err != nil {
			return "", err
		}
	}
	known := s.Metadata.All()
	h.u64(uint64(len(known)))
	for _, family := range entry.SortedKeys(known) {
		h.str(family)
		h.u64(uint64(len(known[family])))
		for _, m := range known[family] {
			h.str(string(m.Type))
			h.str(m.Unit)
			h.str(m.Help)
		}
	}
	if len(c.Shipped) > 0 { // else the hash is that of versions which do not know it
		h.u64(uint64(len(c.Shipped)))
		for _, name := range entry.SortedKeys(c.Shipped) {
			h.str(name)
			h.u64(c.Shipped[name])
		}
	}
	if len(s.Owners)+len(s.Values) > 0 { // likewise
		h.u64(uint64(len(s.Owners)))
		for _, x := range s.Owners {
			h.str(x.Name)
			h.u64(uint64(len(x.Series)))
			for _, id := range x.Series {
				h.u64(id)
			}
		}
		h.u64(uint64(len(s.Values)))
		for _, key := range entry.SortedKeys(s.Values) {
			h.str(key)
			h.str(string(s.Values[key]))
		}
	}
	if len(s.Pairs) > 0 { // likewise
		h.pairs(s)
	}
	return h.text(), nil
}

// Samples hashes those of a range, which q is for, series by series in the order of their labels. Series
// without samples in the range do not count: they exist in some layouts only.
func Samples(ctx context.Context, q promstorage.Querier, x entry.TimeRange, p *Pacer) (out Range, err error) {
	out.TimeRange = x
	all := labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")
	set := q.Select(ctx, true, &promstorage.SelectHints{Start: x.Mint, End: x.Maxt}, all)
	h, whole := newHasher(), newHasher()
	var it chunkenc.Iterator
	for set.Next() {
		s := set.At()
		it = s.Iterator(it)
		h.reset()
		h.labels(s.Labels())
		n := uint64(0)
		last := int64(math.MinInt64)
		for vt := it.Next(); vt != chunkenc.ValNone; vt = it.Next() {
			if err := p.Step(ctx); err != nil {
				return out, err
			}
			if t := it.AtT(); n > 0 && t == last {
				continue
			}
			last = h.sample(it, vt)
			n++
		}
		if err := it.Err(); err != nil {
			return out, fmt.Errorf("%s: %w", s.Labels(), err)
		}
		if n == 0 {
			continue
		}
		whole.u64(h.sum())
		out.Series++
		out.Samples += n
	}
	out.Hash = whole.text()
	return out, set.Err()
}

const (
	// slice is how long a digest works before it rests rest times as
	// long: a fifth of one core.
	slice = 20 * time.Millisecond
	rest  = 4
)

// Pacer spreads work out.
type Pacer struct {
	hurry bool
	since time.Time
	n     int
}

// NewPacer returns one that rests, unless somebody waits and it must hurry.
func NewPacer(hurry bool) *Pacer { return &Pacer{hurry: hurry, since: time.Now()} }

// Step is called often; it looks at the clock now and then.
func (p *Pacer) Step(ctx context.Context) error {
	if p.n++; p.n&1023 != 0 {
		return nil
	}
	worked := time.Since(p.since)
	if p.hurry || worked < slice {
		return ctx.Err()
	}
	select {
	case <-time.After(rest * worked):
	case <-ctx.Done():
	}
	p.since = time.Now()
	return ctx.Err()
}
