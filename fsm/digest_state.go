// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

// The code in digest_state*.go hashes the replicated state for the consistency check between nodes.
// Nodes at the same log index must compute the same hashes, so everything that depends on the
// physical layout of their storage is excluded.
//
// This code only computes the hashes of one node. Package cluster/consistency schedules the check
// and compares the results.

import (
	"context"
	"fmt"
	"iter"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// DigestRange is the digest of the samples in a time range.
type DigestRange struct {
	entry.TimeRange
	Series  uint64 `json:"series"`
	Samples uint64 `json:"samples"`
	Hash    string `json:"hash"`
}

// digestState hashes the replicated state other than the samples. series takes the place of
// s.Series.
//
// It excludes the index and term, which are those of the digest entry on every node. It also
// excludes the pending tombstone cleanups, which reflect local progress, and the list of recent
// deletes, which is shorter on a node that was restored from an old snapshot.
//
// The previous release must compute the same hash, so a new field may only be hashed if it is set.
func digestState(ctx context.Context, s *snapshot.State, series iter.Seq[snapshot.Series], p *Pacer) (string, error) {
	h := newHasher()
	c := s.Header
	for _, v := range []int64{
		c.MaxT, c.Cutoff, c.StoredTo, int64(c.NextID),
		int64(c.Settings.OutOfOrderWindow), c.Settings.MaxExemplars, int64(c.Settings.MinVersion),
	} {
		h.i64(v)
	}
	h.str(c.Settings.ClusterID)
	if s := c.Settings.ReplicaLabels; s != "" {
		h.str(s)
	}
	if ls := c.Settings.ExternalLabels; !ls.IsEmpty() {
		h.labels(ls)
	}
	if c.Settings.Bucket {
		h.str("bucket")
		h.i64(int64(c.Settings.BucketRetention))
	}
	h.u64(uint64(len(c.Requests)))
	for _, id := range c.Requests {
		h.str(id)
	}
	if err := h.series(ctx, series, p); err != nil {
		return "", err
	}
	exemplars := s.AllExemplars()
	h.u64(uint64(exemplars.Len()))
	for x := range exemplars.All() {
		h.labels(x.Series)
		h.labels(x.Labels)
		h.i64(x.Ts)
		h.f64(x.Value)
		if err := p.Step(ctx); err != nil {
			return "", err
		}
	}
	if err := h.metadata(ctx, s.AllMetadata(), p); err != nil {
		return "", err
	}
	if len(c.Shipped) > 0 {
		h.u64(uint64(len(c.Shipped)))
		for _, name := range entry.SortedKeys(c.Shipped) {
			h.str(name)
			h.u64(c.Shipped[name])
		}
	}
	if len(s.Owners)+len(s.Values) > 0 {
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
	if len(s.Pairs) > 0 || len(s.Elections) > 0 {
		h.pairs(s)
	}
	for _, batch := range s.Elections {
		h.str(string(batch))
	}
	return h.text(), nil
}

func (h *hasher) series(ctx context.Context, all iter.Seq[snapshot.Series], p *Pacer) error {
	count := uint64(0)
	for range all {
		count++
	}
	h.u64(count)
	for x := range all {
		h.u64(x.ID)
		h.i64(x.LastT)
		h.u64(uint64(x.Kind))
		h.labels(x.Labels)
		if err := p.Step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (h *hasher) metadata(ctx context.Context, source snapshot.MetadataSource, p *Pacer) error {
	families, count := source.Sorted(), uint64(0)
	for range families {
		count++
	}
	h.u64(count)
	for family, list := range families {
		h.str(family)
		h.u64(uint64(len(list)))
		for _, m := range list {
			h.str(string(m.Type))
			h.str(m.Unit)
			h.str(m.Help)
		}
		if err := p.Step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// DigestSamples hashes the samples in the range x, series by series in label order. q must cover x.
// Series without samples in the range are skipped, because whether they exist depends on the
// layout.
func DigestSamples(ctx context.Context, q promstorage.Querier, x entry.TimeRange, p *Pacer) (out DigestRange, err error) {
	out.TimeRange = x
	all := labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")
	set := q.Select(seriesutil.WithFlags(ctx, seriesutil.SinglePass), true, &promstorage.SelectHints{Start: x.Mint, End: x.Maxt}, all)
	h, whole := newHasher(), newHasher()
	step := progress.Begin(ctx, "Hashing samples", p.ExpectedSamples, progress.Percent)
	defer step.End()
	var it chunkenc.Iterator
	for set.Next() {
		s := set.At()
		it = s.Iterator(it)
		h.reset()
		h.labels(s.Labels())
		n, err := h.samples(ctx, it, p)
		if err != nil {
			return out, err
		}
		if err := it.Err(); err != nil {
			return out, fmt.Errorf("%s: %w", s.Labels(), err)
		}
		step.Add(int64(n))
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
