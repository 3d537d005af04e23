// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import "encoding/binary"

// Cutoff is an entry that raises the retention cutoff. Its value is in milliseconds.
type Cutoff int64

// EncodeCutoff returns an entry that raises the retention cutoff to t, in milliseconds. Older
// samples become invisible immediately. If t is storage.NoTime or not above the current cutoff, the
// entry only drops outdated state.
func EncodeCutoff(t int64) []byte {
	return seal(binary.AppendVarint(newEntry(KindCutoff), t))
}

// LowerCutoff is a new, lower retention cutoff in milliseconds, or storage.NoTime for none.
type LowerCutoff int64

// EncodeLowerCutoff returns an entry that lowers the retention cutoff to t, so that older blocks
// can be imported again. Samples below the previous cutoff stay deleted. The entry has no effect
// if the cutoff is not above t.
func EncodeLowerCutoff(t int64) []byte {
	return seal(binary.AppendVarint(newEntry(KindLowerCutoff), t))
}

// GuardedCutoff is a Cutoff that has no effect if blocks were imported after the log index Seen.
// The leader checks that the samples below To are uploaded before it proposes the entry, and an
// import that commits in between would add samples that the check has missed.
type GuardedCutoff struct {
	To   int64
	Seen uint64
}

// EncodeGuardedCutoff returns the entry for c.
func EncodeGuardedCutoff(c GuardedCutoff) []byte {
	return seal(binary.AppendUvarint(binary.AppendVarint(newEntry(KindGuardedCutoff), c.To), c.Seen))
}
