// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/binary"
	"fmt"

	"github.com/prometheus/prometheus/tsdb/encoding"
)

// MaxDigestRanges is the maximum number of time ranges in a Digest.
const MaxDigestRanges = 16

// TimeRange is a closed range of timestamps in milliseconds.
type TimeRange struct {
	Mint int64 `json:"mint"`
	Maxt int64 `json:"maxt"`
}

// Contains reports whether x lies entirely within r.
func (r TimeRange) Contains(x TimeRange) bool { return r.Mint <= x.Mint && x.Maxt <= r.Maxt }

// Digest is an entry that requests a consistency check. Every node hashes its logical state at the
// entry's index, producing one hash for the tables and one for the samples in each range.
// FSM.WaitDigest(ID) returns the local node's result.
type Digest struct {
	ID string
	// Hurry makes nodes hash at full speed, because a user is waiting. Otherwise they use a
	// fraction of one CPU core.
	Hurry  bool
	Ranges []TimeRange // At most MaxDigestRanges.
}

// EncodeDigest returns the entry for d.
func EncodeDigest(d Digest) []byte {
	b := AppendString(newEntry(KindDigest), d.ID)
	hurry := byte(0)
	if d.Hurry {
		hurry = 1
	}
	b = binary.AppendUvarint(append(b, hurry), uint64(len(d.Ranges)))
	for _, r := range d.Ranges {
		b = binary.AppendVarint(binary.AppendVarint(b, r.Mint), r.Maxt)
	}
	return seal(b)
}

func decodeDigest(p []byte) (Digest, error) {
	d := encoding.Decbuf{B: p}
	x := Digest{ID: ReadString(&d)}
	hurry := d.Byte()
	n := d.Uvarint64()
	if d.Err() == nil && (hurry > 1 || n > MaxDigestRanges) {
		return Digest{}, fmt.Errorf("%w: digest has %d ranges and hurry flag %d", ErrFormat, n, hurry)
	}
	x.Hurry = hurry == 1
	for ; n > 0 && d.Err() == nil; n-- {
		x.Ranges = append(x.Ranges, TimeRange{d.Varint64(), d.Varint64()})
	}
	return x, Done(&d)
}
