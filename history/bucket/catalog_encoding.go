// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb/encoding"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

const (
	flagMirror = 1 << iota
	flagMasked
	flagNoCompact
	flagRuleStamp
	flagRuleMatch
	flagPrecedence
	flagPart
)

// EncodeBlocks returns the stored form of a block list. The fields from Block.Owner on follow in a second
// section, which 0.2.0 did not write.
func EncodeBlocks(list []Block) []byte {
	list = slices.SortedFunc(slices.Values(list), compareBlocks)
	b := binary.AppendUvarint(nil, uint64(len(list)))
	for _, x := range list {
		b = append(b, x.ULID[:]...)
		b = binary.AppendVarint(binary.AppendVarint(b, x.MinTime), x.MaxTime)
		b = binary.AppendUvarint(append(binary.AppendUvarint(b, x.Index), bit(x.Imported, 1)), uint64(len(x.Sizes)))
		for _, size := range x.Sizes {
			b = binary.AppendUvarint(b, uint64(size))
		}
	}
	for _, x := range list {
		flags := bit(x.Mirror, flagMirror) | bit(x.Masked, flagMasked) | bit(x.NoCompact, flagNoCompact) |
			bit(x.RuleStamp != 0, flagRuleStamp) | bit(x.RuleMatch, flagRuleMatch) |
			bit(x.Lineage != Lineage{}, flagPrecedence) | bit(!x.Lineage.PartOf.IsZero(), flagPart)
		b = append(b, byte(x.Owner), flags, byte(x.Health), byte(x.Proof))
		b = binary.BigEndian.AppendUint64(b, uint64(x.Scope))
		b = binary.AppendUvarint(binary.AppendVarint(b, x.Written), x.Checked)
		b = entry.AppendString(binary.AppendUvarint(b, uint64(x.Inputs)), x.Replica)
		if x.Proof == Superseded {
			b = append(b, x.Successor[:]...)
		}
		if x.RuleStamp != 0 {
			b = binary.BigEndian.AppendUint64(b, x.RuleStamp)
		}
		if flags&flagPrecedence != 0 {
			b = append(binary.AppendVarint(b, x.Lineage.FirstWritten), x.Lineage.FirstULID[:]...)
		}
		if flags&flagPart != 0 {
			b = append(b, x.Lineage.PartOf[:]...)
		}
	}
	return b
}

func bit(set bool, flag byte) byte {
	if set {
		return flag
	}
	return 0
}

// DecodeBlocks is the inverse of EncodeBlocks. A nil value is an empty list.
func DecodeBlocks(value []byte) (list []Block, err error) {
	if value == nil {
		return nil, nil
	}
	d := encoding.Decbuf{B: value}
	for n := d.Uvarint64(); n > 0 && d.Err() == nil; n-- {
		b := Block{ULID: decodeULID(&d)}
		b.MinTime, b.MaxTime, b.Index = d.Varint64(), d.Varint64(), d.Uvarint64()
		b.Imported = d.Byte() == 1
		for k := d.Uvarint64(); k > 0 && d.Err() == nil; k-- {
			b.Sizes = append(b.Sizes, int64(d.Uvarint64()))
		}
		list = append(list, b)
	}
	if d.Len() > 0 {
		for i := range list {
			list[i].decodeOwnership(&d)
		}
	}
	if err := entry.Done(&d); err != nil {
		return nil, fmt.Errorf("decode the bucket catalog: %w", err)
	}
	return list, nil
}

func (b *Block) decodeOwnership(d *encoding.Decbuf) {
	b.Owner = Owner(d.Byte())
	flags := d.Byte()
	b.Mirror, b.Masked, b.NoCompact = flags&flagMirror != 0, flags&flagMasked != 0, flags&flagNoCompact != 0
	b.Health, b.Proof, b.Scope = Health(d.Byte()), RemovalProof(d.Byte()), Scope(d.Be64())
	b.Written, b.Checked, b.Inputs, b.Replica = d.Varint64(), d.Uvarint64(), d.Uvarint(), entry.ReadString(d)
	if b.Proof == Superseded {
		b.Successor = decodeULID(d)
	}
	if flags&flagRuleStamp != 0 {
		b.RuleStamp, b.RuleMatch = d.Be64(), flags&flagRuleMatch != 0
	}
	if flags&flagPrecedence != 0 {
		b.Lineage.FirstWritten, b.Lineage.FirstULID = d.Varint64(), decodeULID(d)
	}
	if flags&flagPart != 0 {
		b.Lineage.PartOf = decodeULID(d)
	}
}

func decodeULID(d *encoding.Decbuf) (id ulid.ULID) {
	rest := d.B
	if d.Skip(len(id)); d.Err() == nil {
		copy(id[:], rest)
	}
	return id
}
