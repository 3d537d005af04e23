// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"strings"

	"github.com/oklog/ulid/v2"
)

// Sources returns the blocks whose samples went into this one. Up to 0.2.0, a cluster also
// named blocks that it had replaced without reading them, so such a block vouches only for itself.
func (m *Meta) Sources() []ulid.ULID {
	o := m.Origin()
	if o != nil && o.Version == 0 {
		return []ulid.ULID{m.ULID}
	}
	return m.Compaction.Sources
}

// Unproven reports whether a cluster of 0.2.0 or earlier set the mark. Those clusters also marked
// blocks whose samples were stored nowhere else.
func (m *DeletionMark) Unproven() bool {
	_, replaced := m.Replacement()
	return m.Proof == nil && (replaced || m.UnprovenExpiry() ||
		m.Details == Emptied || m.Details == "other blocks have its samples" || m.Details == "its mark could not be read")
}

// UnprovenExpiry reports whether the mark is Unproven and names the retention as its reason.
func (m *DeletionMark) UnprovenExpiry() bool {
	return m.Proof == nil && m.Details == "it is older than the object storage shall keep"
}

// Replacement returns the block that an Unproven mark names as the successor.
func (m *DeletionMark) Replacement() (id ulid.ULID, ok bool) {
	name, before := strings.CutPrefix(m.Details, "block ")
	name, after := strings.CutSuffix(name, " has its samples")
	id, err := ulid.ParseStrict(name)
	return id, before && after && err == nil
}
