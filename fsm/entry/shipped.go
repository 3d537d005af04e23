// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/binary"
	"fmt"

	"github.com/prometheus/prometheus/tsdb/encoding"
)

const (
	// MaxRemotes is the maximum number of remote-write endpoints whose positions are tracked.
	MaxRemotes = 256
	// MaxRemoteName is the maximum length of an endpoint's name in bytes.
	MaxRemoteName = 1024
)

// Shipped is an entry that records how much of the log has been sent to remote-write endpoints.
type Shipped struct {
	// Positions maps at most MaxRemotes endpoint names to log indexes. All entries up to the index
	// have been delivered or permanently dropped. A position never decreases.
	Positions map[string]uint64
	// Forget lists at most MaxRemotes endpoints that are no longer in use. They are removed before
	// Positions is applied.
	Forget []string
}

// EncodeShipped returns the entry for s.
func EncodeShipped(s Shipped) []byte {
	b := binary.AppendUvarint(newEntry(KindShipped), uint64(len(s.Forget)))
	for _, name := range s.Forget {
		b = AppendString(b, name)
	}
	b = binary.AppendUvarint(b, uint64(len(s.Positions)))
	for _, name := range SortedKeys(s.Positions) {
		b = binary.AppendUvarint(AppendString(b, name), s.Positions[name])
	}
	return seal(b)
}

func decodeShipped(p []byte) (s Shipped, err error) {
	d := encoding.Decbuf{B: p}
	count := func() uint64 {
		n := d.Uvarint64()
		if n > MaxRemotes && d.E == nil {
			d.E = fmt.Errorf("more than %d remote-write endpoints", MaxRemotes)
		}
		return n
	}
	for n := count(); n > 0 && d.Err() == nil; n-- {
		s.Forget = append(s.Forget, ReadString(&d))
	}
	for n := count(); n > 0 && d.Err() == nil; n-- {
		if s.Positions == nil {
			s.Positions = map[string]uint64{}
		}
		name := ReadString(&d)
		if len(name) > MaxRemoteName {
			return Shipped{}, fmt.Errorf("%w: remote-write endpoint name is %d bytes long", ErrFormat, len(name))
		}
		s.Positions[name] = d.Uvarint64()
	}
	return s, Done(&d)
}
