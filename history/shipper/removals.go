// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"maps"
	"slices"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// removalsOf returns the record for the block that replaces a span. metas are those of the span's
// blocks, and c has the deletes and the policy that the compaction applies.
func removalsOf(c bucket.Catalog, x span, metas []*bucket.Meta, at bucket.Origin) *bucket.Removals {
	r := &bucket.Removals{Expired: map[uint64]expiry.Policy{}}
	for _, m := range metas {
		switch o := m.Origin(); {
		case o == nil || !sameCluster(o.Cluster, at.Cluster): // Its indexes refer to another log.
		case o.Removals != nil:
			r.KnownAfter = max(r.KnownAfter, o.Removals.KnownAfter)
			r.NewestDelete = max(r.NewestDelete, o.Removals.NewestDelete)
			maps.Copy(r.Expired, o.Removals.Expired)
			r.Parts = append(r.Parts, o.Removals.Parts...)
		case len(m.Sources()) > 1:
			r.KnownAfter = max(r.KnownAfter, o.Index)
		}
	}
	for _, m := range metas { // A part that is merged back is no longer missing.
		r.Parts = slices.DeleteFunc(r.Parts, func(p bucket.Part) bool { return slices.Contains(m.Sources(), p.ULID) })
	}
	deletes := slices.Clone(c.Changes)
	for _, m := range c.Masks {
		deletes = append(deletes, m.Change)
	}
	for _, d := range deletes {
		if slices.ContainsFunc(x.blocks, func(b bucket.Block) bool { return b.Predates(d) }) {
			r.NewestDelete = max(r.NewestDelete, d.Index)
		}
	}
	if policy := c.Expiry.Policy(); policy.HighestCutoff() > x.from {
		// The record must not grow with each rewrite under an unchanged policy.
		maps.DeleteFunc(r.Expired, func(_ uint64, old expiry.Policy) bool { return policy.Covers(old) })
		r.Expired[at.Index] = policy
	}
	return r
}

// originOfEmptied returns the record for the deletion mark of a block that has no samples left. m
// may be nil. The result is nil if the deletes and the policy of c do not explain the removal, as
// after a change of the policy, so that a restore reports a gap.
func originOfEmptied(c bucket.Catalog, b bucket.Block, m *bucket.Meta, at bucket.Origin) *bucket.Origin {
	c.Expiry = c.Expiry.Removable()
	rewritten := b.Readable() && c.NeedsRewrite(b)
	if !rewritten && !c.Pending(b).CoversBlock(b) {
		return nil
	}
	var metas []*bucket.Meta
	if m != nil {
		metas = append(metas, m)
	}
	at.Removals = removalsOf(c, spanOf(b), metas, at)
	return &at
}
