// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import "encoding/binary"

// EncodeNoop returns an entry that has no effect. A new leader proposes one, because applying it
// proves that the leader has applied everything committed before its term.
func EncodeNoop() []byte { return seal(newEntry(KindNoop)) }

// EncodeTerm returns a no-op entry that contains a random nonce. The nonce is never decoded, but it
// changes the entry's checksum. This distinguishes two terms that start with the same number at the
// same index, which can happen after disks are rolled back to an earlier state.
func EncodeTerm(nonce uint64) []byte {
	return seal(binary.LittleEndian.AppendUint64(newEntry(KindNoop), nonce))
}
