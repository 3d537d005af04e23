// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"encoding/binary"
	"fmt"
	"math"

	"google.golang.org/protobuf/encoding/protowire"
)

// cursor iterates over the fields of one protobuf message:
//
//	c := cursor{rest: message}
//	for c.next() { ... c.num, c.raw ... }
//	return c.err
type cursor struct {
	rest []byte
	num  protowire.Number
	typ  protowire.Type
	val  uint64 // value of a varint or fixed64 field
	raw  []byte // value of a length-delimited field; aliases the message
	err  error
}

// oneByte decodes the varint at the start of b if it is one byte long, as almost all tags and
// lengths in a write request are. Otherwise n is 0. Unlike protowire.ConsumeVarint, it is small
// enough to be inlined.
func oneByte(b []byte) (v uint64, n int) {
	if len(b) > 0 && b[0] < 0x80 {
		return uint64(b[0]), 1
	}
	return 0, 0
}

// next advances to the next field. It returns false at the end of the message or after an error. It
// skips the contents of groups, which these messages do not use.
func (c *cursor) next() bool {
	if len(c.rest) == 0 || c.err != nil {
		return false
	}
	tag, n := oneByte(c.rest)
	if n == 0 {
		tag, n = protowire.ConsumeVarint(c.rest)
	}
	if n < 0 || tag>>3 < uint64(protowire.MinValidNumber) || tag>>3 > uint64(protowire.MaxValidNumber) {
		return c.fail("illegal tag")
	}
	c.num, c.typ = protowire.Number(tag>>3), protowire.Type(tag&7)
	b := c.rest[n:]
	switch c.typ {
	case protowire.BytesType:
		size, m := oneByte(b)
		if m == 0 {
			size, m = protowire.ConsumeVarint(b)
		}
		if m < 0 || size > uint64(len(b)-m) {
			return c.fail("field is truncated")
		}
		n = m + int(size)
		c.raw = b[m:n:n]
	case protowire.VarintType:
		c.val, n = protowire.ConsumeVarint(b)
	case protowire.Fixed64Type:
		c.val, n = protowire.ConsumeFixed64(b)
	default:
		n = protowire.ConsumeFieldValue(c.num, c.typ, b)
	}
	if n < 0 {
		return c.fail(protowire.ParseError(n).Error())
	}
	c.rest = b[n:]
	return true
}

// want reports whether the current field has the wire type typ. If not, it stops the iteration with
// an error.
func (c *cursor) want(typ protowire.Type) bool {
	if c.typ == typ {
		return true
	}
	return c.fail("wrong wire type")
}

func (c *cursor) fail(reason string) bool {
	c.err = fmt.Errorf("%w: %s (field %d, %d bytes before the end)", ErrMalformed, reason, c.num, len(c.rest))
	return false
}

// sample parses a Sample message of either version. It has a fast path for the usual layout: the
// value, which is omitted if 0, followed by the timestamp. st is the start timestamp, which only
// version 2 has.
func sample(b []byte, v2 bool) (t, st int64, v float64, err error) {
	rest := b
	if len(b) > 9 && b[0] == 0x09 {
		v, rest = math.Float64frombits(binary.LittleEndian.Uint64(b[1:])), b[9:]
	}
	if len(rest) > 1 && rest[0] == 0x10 {
		if ts, n := protowire.ConsumeVarint(rest[1:]); n == len(rest)-1 {
			return int64(ts), 0, v, nil
		}
	}
	v = 0
	c := cursor{rest: b}
	for c.next() {
		switch {
		case c.num == 1 && c.want(protowire.Fixed64Type):
			v = math.Float64frombits(c.val)
		case c.num == 2 && c.want(protowire.VarintType):
			t = int64(c.val)
		case c.num == 3 && v2 && c.want(protowire.VarintType):
			st = int64(c.val)
		}
	}
	return t, st, v, c.err
}
