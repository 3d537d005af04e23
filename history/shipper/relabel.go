// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/history/bucket"
)

// A foreign block belongs to the cluster only by its external labels. When it no longer matches, the
// leader records its labels rather than its ULID, because Thanos Compact may still replace the block.
// Such blocks are either queried (see keepsQuerying), or reported as gaps (see gaps.go).

// writerLabels returns the external labels of a block without its replica labels.
func (id identity) writerLabels(block map[string]string) labels.Labels {
	b := labels.NewBuilder(labels.FromMap(block))
	for _, name := range id.replica {
		if !id.labels.Has(name) {
			b.Del(name)
		}
	}
	return b.Labels()
}

// hasOwnLabels reports whether a block has the cluster's labels, apart from replica labels.
func (id identity) hasOwnLabels(block map[string]string) bool {
	return labels.Equal(id.writerLabels(block), id.labels)
}

// formerOf returns the record of the labels under which the cluster used to read a block.
func (id identity) formerOf(m *bucket.Meta) (bucket.FormerLabels, bool) {
	for _, former := range id.history.Former {
		if m.MinTime < former.Until && labels.Equal(id.writerLabels(former.Labels), id.writerLabels(m.Thanos.Labels)) {
			return former, true
		}
	}
	return bucket.FormerLabels{}, false
}

// keepsQuerying reports whether the cluster has only added labels since it read the blocks. Any other
// change, and a return to earlier labels, may correct a start with the labels of another cluster.
func (id identity) keepsQuerying(former bucket.FormerLabels) bool {
	writer := id.writerLabels(former.Labels)
	subset := !writer.IsEmpty()
	writer.Range(func(l labels.Label) { subset = subset && id.labels.Get(l.Name) == l.Value })
	then, now := slices.Index(id.history.Scopes, former.Scope), slices.Index(id.history.Scopes, id.scope)
	return subset && then < now
}

// readsFormer reports whether the cluster reads blocks with the labels of m because it had them.
func (id identity) readsFormer(m *bucket.Meta) bool {
	former, ok := id.formerOf(m)
	return ok && id.keepsQuerying(former)
}

// leavesOriginal reports whether a clone lists the bucket for the first time under labels of its own.
// That makes it another cluster, so the original's blocks are not its history.
func leavesOriginal(c bucket.Catalog, scope bucket.Scope) bool {
	hadOriginalLabels := c.InheritedFor == 0 || c.InheritedFor == c.ClonedScope
	return c.ClonedScope != 0 && hadOriginalLabels && scope != c.ClonedScope
}

// observeRelabeled is like observe. It returns the cluster's identity, whose label history accounts
// for every foreign block in c that no longer matches.
func (l *leader) observeRelabeled(ctx context.Context, c bucket.Catalog) (identity, error) {
	id := identityOf(l.opts, c, l.labels)
	if leavesOriginal(c, id.scope) {
		id.history = bucket.LabelHistory{}
		return id, l.observe(ctx, c, id)
	}
	for {
		if err := l.observe(ctx, c, id); err != nil {
			return id, err
		}
		known := len(id.history.Former)
		id.addFormer(c, l.listing.seen)
		if len(id.history.Former) == known {
			return id, nil
		}
		// Of the unlisted blocks with those labels, only meta.json has been read.
		maps.DeleteFunc(l.listing.seen, func(block ulid.ULID, o *observation) bool {
			if o.meta == nil || o.sizes != nil {
				return false
			}
			_, isFormer := id.formerOf(o.meta)
			return isFormer
		})
	}
}

// currentHistory returns the label history of c as it applies to the labels of id.
func (id identity) currentHistory(c bucket.Catalog) bucket.LabelHistory {
	scopes := slices.Clone(c.LabelHistory.Scopes)
	for _, scope := range []bucket.Scope{c.InheritedFor, id.scope} {
		if scope != 0 && !slices.Contains(scopes, scope) {
			scopes = append(scopes, scope)
		}
	}
	matchesAgain := func(former bucket.FormerLabels) bool { return id.hasOwnLabels(former.Labels) }
	return bucket.LabelHistory{Scopes: scopes, Former: slices.DeleteFunc(slices.Clone(c.LabelHistory.Former), matchesAgain)}
}

// addFormer records the labels of the foreign and downsampled blocks in c that no longer match.
func (id *identity) addFormer(c bucket.Catalog, seen map[ulid.ULID]*observation) {
	now := time.Now().UnixMilli()
	add := func(block ulid.ULID, scope bucket.Scope) {
		o := seen[block]
		if o == nil || o.meta == nil || id.hasOwnLabels(o.meta.Thanos.Labels) {
			return
		}
		if _, ok := id.formerOf(o.meta); !ok {
			former := bucket.FormerLabels{Labels: o.meta.Thanos.Labels, Scope: scope, Until: max(now, o.meta.MinTime+1)}
			id.history.Former = append(id.history.Former, former)
		}
	}
	for _, b := range slices.Concat(c.Blocks, c.Retired) {
		if b.Owner == bucket.Foreign {
			add(b.ULID, b.Scope)
		}
	}
	for _, g := range c.Gaps {
		if g.Downsampled {
			add(g.ULID, c.InheritedFor)
		}
	}
}

// recordHistory stores a label history. A cluster that has never changed its labels needs none.
func (e *edit) recordHistory(h bucket.LabelHistory) {
	if len(h.Scopes) > 1 || len(h.Former) > 0 || len(e.base.LabelHistory.Scopes) > 0 {
		bucket.SetLabelHistory(&e.changes, h)
	}
}
