// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/binary"
	"time"

	"github.com/prometheus/prometheus/tsdb/encoding"

	"github.com/deucaliondb/deucalion/internal/expiry"
)

// Expiry is an entry that replaces the retention policy and the cutoffs of its rules. Local samples
// that had expired before the entry stay deleted.
type Expiry struct{ Policy expiry.Policy }

// EncodeExpiry returns the entry for x.
func EncodeExpiry(x Expiry) []byte {
	b := binary.AppendUvarint(newEntry(KindExpiry), uint64(len(x.Policy)))
	for _, r := range x.Policy {
		b = binary.AppendVarint(binary.AppendVarint(appendMatchers(b, r.Matchers), int64(r.Retention)), r.Cutoff)
	}
	return seal(b)
}

func decodeExpiry(p []byte) (x Expiry, err error) {
	d := encoding.Decbuf{B: p}
	for n := d.Uvarint64(); n > 0 && d.Err() == nil; n-- {
		var r expiry.Rule
		if r.Matchers, err = readMatchers(&d); err != nil {
			return Expiry{}, err
		}
		r.Retention, r.Cutoff = time.Duration(d.Varint64()), d.Varint64()
		x.Policy = append(x.Policy, r)
	}
	return x, Done(&d)
}
