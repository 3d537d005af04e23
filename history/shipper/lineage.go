// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/history/bucket"
)

// lineageOfNew returns the lineage that places a block with new samples after the blocks that it
// overlaps, even if their writer's clock was ahead of this node's.
func lineageOfNew(c bucket.Catalog, m *bucket.Meta) (l bucket.Lineage) {
	for _, b := range slices.Concat(c.Blocks, c.Retired) {
		written := b.Precedence().FirstWritten
		if b.Overlaps(m.MinTime, m.MaxTime-1) && written >= m.Origin().Time {
			l.FirstWritten = max(l.FirstWritten, written+1)
		}
	}
	return l
}

// partsOf returns the parts into which a block has been rewritten, except those that have been
// replaced since.
func partsOf(c bucket.Catalog, id ulid.ULID) (parts []bucket.Block) {
	for _, list := range [][]bucket.Block{c.Retired, c.Blocks} {
		for _, b := range list {
			if b.Lineage.PartOf == id && (b.Proof == 0 || b.Proof == bucket.Expired) {
				parts = append(parts, b)
			}
		}
	}
	return parts
}

// isLostPart reports whether b is a part that became unreadable and was replaced by its original.
func isLostPart(b bucket.Block) bool {
	return b.Proof == bucket.Superseded && b.Successor == b.Lineage.PartOf
}

// lostParts returns a minimal meta.json for each lost part of the originals. The block that replaces
// the originals names these parts as sources, because backups and other parts may refer to them.
func lostParts(c bucket.Catalog, originals []bucket.Block) (metas []*bucket.Meta) {
	for _, b := range c.Retired {
		isOriginal := func(x bucket.Block) bool { return x.ULID == b.Lineage.PartOf }
		if isLostPart(b) && slices.ContainsFunc(originals, isOriginal) {
			m := &bucket.Meta{}
			m.SetID(b.ULID)
			metas = append(metas, m)
		}
	}
	return metas
}
