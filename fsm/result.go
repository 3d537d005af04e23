// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/prometheus/prometheus/tsdb/encoding"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// Result is the result of applying an entry. It is the same on every node. If Unknown, Late or
// Taken is set, no part of the entry was applied.
type Result struct {
	Index   uint64      // Log index of the entry.
	Unknown bool        // The entry referred to the ID of a dropped series.
	Late    bool        // The entry missed its fencing term, or a delete overtook an import.
	Taken   bool        // Another node's scrape has already filled the scrape slot.
	Err     string      // Why an entry other than an append was rejected, or empty.
	Refused []Rejection // Rejected samples of an append, sorted by position.

	Exemplars uint32 // Number of exemplars of an append that were not stored.

	// IDs has the ID of each series that an append has defined, or 0 if its labels are invalid.
	IDs []uint64

	// These fields are local to this node, and are not marshaled.
	dedup   dedupResult
	skipped []uint32 // Positions of a scrape's stale markers that were not due.
}

// Rejection identifies a rejected sample by its position among all samples of an append entry, in
// payload order.
type Rejection struct {
	Pos    uint32
	Reason Reason
}

const resultVersion = 1

// MarshalBinary encodes r so that the leader can send it to the node that forwarded the entry.
func (r Result) MarshalBinary() ([]byte, error) {
	b := []byte{resultVersion, 0}
	for bit, set := range []bool{r.Unknown, r.Late, r.Taken, len(r.IDs) > 0} {
		if set {
			b[1] |= 1 << bit
		}
	}
	b = entry.AppendString(binary.AppendUvarint(b, r.Index), r.Err)
	b = binary.AppendUvarint(b, uint64(len(r.Refused)))
	for _, x := range r.Refused {
		b = binary.AppendUvarint(b, uint64(x.Pos))
		b = append(b, byte(x.Reason))
	}
	b = binary.AppendUvarint(b, uint64(r.Exemplars))
	if len(r.IDs) > 0 {
		b = binary.AppendUvarint(b, uint64(len(r.IDs)))
	}
	var previous uint64
	for _, id := range r.IDs {
		b = binary.AppendVarint(b, int64(id-previous))
		previous = id
	}
	return b, nil
}

// UnmarshalBinary decodes the output of MarshalBinary.
func (r *Result) UnmarshalBinary(b []byte) error {
	d := encoding.Decbuf{B: b}
	if v := d.Byte(); v != resultVersion && d.Err() == nil {
		return fmt.Errorf("unsupported result version %d, expected %d", v, resultVersion)
	}
	flags := d.Byte()
	*r = Result{
		Unknown: flags&1 != 0, Late: flags&2 != 0, Taken: flags&4 != 0,
		Index: d.Uvarint64(), Err: entry.ReadString(&d),
	}
	n := d.Uvarint()
	if n > d.Len()/2 {
		return errors.New("decode result: the number of rejected samples exceeds the message size")
	}
	for range n {
		r.Refused = append(r.Refused, Rejection{uint32(d.Uvarint()), Reason(d.Byte())})
	}
	r.Exemplars = uint32(d.Uvarint())
	if flags&8 != 0 {
		var id uint64
		for n := d.Uvarint64(); n > 0 && d.Err() == nil; n-- {
			id += uint64(d.Varint64())
			r.IDs = append(r.IDs, id)
		}
	}
	if d.Err() == nil && d.Len() > 0 {
		return errors.New("decode result: trailing bytes")
	}
	return d.Err()
}

// appendError returns the error for an append that was rejected as a whole, or nil.
func (r Result) appendError() error {
	switch {
	case r.Late:
		return ErrTermOver
	case r.Err != "":
		return fmt.Errorf("append rejected: %s", r.Err)
	}
	return nil
}
