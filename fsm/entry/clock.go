// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import "encoding/binary"

// ClockBack is an entry that records that the nodes' clocks were set back. Its value is the new
// time in milliseconds.
type ClockBack int64

// EncodeClockBack returns an entry that lets series accept samples from t on, even if they have
// later samples. Those samples are kept, and the usual rules apply to a new sample with the same
// timestamp as an existing one.
func EncodeClockBack(t int64) []byte {
	return seal(binary.AppendVarint(newEntry(KindClockBack), t))
}
