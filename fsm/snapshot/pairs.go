// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"encoding/binary"

	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"

	"github.com/deucaliondb/deucalion/fsm/dedup"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// Pair is the HA deduplication state of the series with the given ID.
type Pair struct {
	ID uint64
	dedup.Pair
}

// putPairs appends a batch of pairs to b: their number, the fields of each pair, and an append
// entry with the standby samples, whose refs are indexes into the batch.
func putPairs(b []byte, all []Pair) []byte {
	b = binary.AppendUvarint(b, uint64(len(all)))
	var spares entry.Append
	for i, x := range all {
		flags := uint64(0)
		if x.Spare.Timely {
			flags |= 1
		}
		if x.Odd {
			flags |= 2
		}
		for _, v := range []uint64{
			x.ID, uint64(x.Holder), uint64(x.Newest), uint64(x.Last),
			uint64(x.Every), uint64(x.Ago), uint64(x.Spare.By), flags,
		} {
			b = binary.AppendUvarint(b, v)
		}
		b = binary.AppendVarint(binary.AppendVarint(b, x.Since), x.Alone)
		if x.Spare.By != 0 {
			spares.Known.Add(chunks.HeadSeriesRef(i), x.Spare.Sample)
		}
	}
	return append(b, spares.Encode()...)
}

func (s *State) readPairs(p []byte) error {
	d := encoding.Decbuf{B: p}
	from := len(s.Pairs)
	for n := d.Uvarint64(); n > 0 && d.Err() == nil; n-- {
		x := Pair{ID: d.Uvarint64()}
		for _, r := range []*dedup.Replica{&x.Holder, &x.Newest, &x.Last} {
			*r = dedup.Replica(d.Uvarint64())
		}
		x.Every, x.Ago, x.Spare.By = uint32(d.Uvarint64()), uint32(d.Uvarint64()), dedup.Replica(d.Uvarint64())
		flags := d.Uvarint64()
		x.Spare.Timely, x.Odd = flags&1 != 0, flags&2 != 0
		x.Since, x.Alone = d.Varint64(), d.Varint64()
		s.Pairs = append(s.Pairs, x)
	}
	if d.Err() != nil {
		return d.Err()
	}
	_, payload, err := entry.Open(d.B)
	if err != nil {
		return err
	}
	var spares entry.Append
	if err := spares.Decode(payload); err != nil {
		return err
	}
	batch := s.Pairs[from:]
	for ref, x := range spares.Known.All() {
		if uint64(ref) >= uint64(len(batch)) {
			return entry.ErrSection
		}
		batch[ref].Spare.Sample = x
	}
	return nil
}
