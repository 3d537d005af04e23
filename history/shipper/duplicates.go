// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"cmp"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/history/bucket"
)

// replacesUnmarked reports whether a block replaces its sources even if they have no deletion mark.
//
// A block that a cluster wrote does not. It may come from a clone whose deletes or retention policy
// dropped samples, and the original cluster rejects that rewrite by removing the marks. If instead
// the writer was lost before it set the marks, reading both blocks is harmless, because its owner
// record has its deletes.
func replacesUnmarked(m *bucket.Meta) bool { return m.Origin() == nil }

// withoutDuplicates drops each unmarked block that has been compacted into another one, subject to
// replacesUnmarked. Like Thanos, it compares source lists. Two blocks with equal sources are both
// kept, because each may have samples that the other lacks. It reuses the slice.
func withoutDuplicates(all []*bucket.Meta) []*bucket.Meta {
	slices.SortFunc(all, func(a, b *bucket.Meta) int {
		return cmp.Or(len(b.Sources())-len(a.Sources()), a.ULID.Compare(b.ULID))
	})
	// For each source, the number of sources of the largest block that replaces it.
	largest := map[ulid.ULID]int{}
	for _, m := range all {
		if replacesUnmarked(m) {
			for _, source := range m.Sources() {
				largest[source] = max(largest[source], len(m.Sources()))
			}
		}
	}
	return slices.DeleteFunc(all, func(m *bucket.Meta) bool {
		n := len(m.Sources())
		notReplaced := func(source ulid.ULID) bool { return largest[source] <= n }
		return n > 0 && !slices.ContainsFunc(m.Sources(), notReplaced)
	})
}
