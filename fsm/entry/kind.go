// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"fmt"

	"github.com/prometheus/prometheus/tsdb/encoding"
)

// Kind is the type of an entry, stored in its second byte. The values are persisted and must not
// change.
type Kind byte

// The kinds of entries. Most decode to the type of the same name.
const (
	KindAppend             Kind = 1
	KindDelete             Kind = 2
	KindClean              Kind = 3
	KindCutoff             Kind = 4
	KindUserSnapshot       Kind = 5
	KindNoop               Kind = 6
	KindSettings           Kind = 7
	KindDigest             Kind = 8
	KindShipped            Kind = 9
	KindImport             Kind = 10
	KindClockBack          Kind = 11
	KindCompatibleSnapshot Kind = 12 // A UserSnapshot with Common set.
	KindLowerCutoff        Kind = 13
	KindGuardedCutoff      Kind = 14
	KindForget             Kind = 15
	KindExpiry             Kind = 16
	KindGracePeriod        Kind = 17
	KindPurge              Kind = 18
	KindRetention          Kind = 19
	KindErase              Kind = 20
)

// kinds holds, for each known kind, its name (used as a metric label value) and the decoder
// for its payload.
var kinds = [...]struct {
	name   string
	decode func(payload []byte) (any, error)
}{
	KindAppend: {"append", nil}, // Decode handles appends itself.
	KindDelete: {"delete", untyped(decodeDelete)},
	KindClean:  {"clean", fromDecbuf(func(d *encoding.Decbuf) any { return Clean(ReadString(d)) })},
	KindCutoff: {"cutoff", fromDecbuf(func(d *encoding.Decbuf) any { return Cutoff(d.Varint64()) })},
	KindUserSnapshot: {"snapshot", fromDecbuf(func(d *encoding.Decbuf) any {
		return UserSnapshot{ReadString(d), ReadString(d), false}
	})},
	KindNoop:     {"noop", func([]byte) (any, error) { return nil, nil }},
	KindSettings: {"settings", untyped(decodeSettings)},
	KindDigest:   {"digest", untyped(decodeDigest)},
	KindShipped:  {"shipped", untyped(decodeShipped)},
	KindImport:   {"import", untyped(decodeImport)},
	KindCompatibleSnapshot: {"common_snapshot", fromDecbuf(func(d *encoding.Decbuf) any {
		return UserSnapshot{ReadString(d), ReadString(d), true}
	})},
	KindClockBack: {"clock_back", fromDecbuf(func(d *encoding.Decbuf) any { return ClockBack(d.Varint64()) })},
	KindLowerCutoff: {"lower_cutoff", fromDecbuf(func(d *encoding.Decbuf) any {
		return LowerCutoff(d.Varint64())
	})},
	KindGuardedCutoff: {"guarded_cutoff", fromDecbuf(func(d *encoding.Decbuf) any {
		return GuardedCutoff{d.Varint64(), d.Uvarint64()}
	})},
	KindForget:      {"forget", untyped(decodeForget)},
	KindExpiry:      {"expiry", untyped(decodeExpiry)},
	KindGracePeriod: {"grace_period", untyped(decodeGracePeriod)},
	KindPurge:       {"purge", fromDecbuf(func(d *encoding.Decbuf) any { return Purge(d.Varint64()) })},
	KindRetention:   {"retention", untyped(decodeRetention)},
	KindErase:       {"erase", fromDecbuf(func(d *encoding.Decbuf) any { return Erase{d.Uvarint64()} })},
}

// untyped adapts a typed decoder to the signature in kinds.
func untyped[T any](decode func([]byte) (T, error)) func([]byte) (any, error) {
	return func(p []byte) (any, error) { return decode(p) }
}

// fromDecbuf adapts a function that reads a few fields to the signature in kinds.
func fromDecbuf(decode func(*encoding.Decbuf) any) func([]byte) (any, error) {
	return func(p []byte) (any, error) {
		d := encoding.Decbuf{B: p}
		x := decode(&d)
		return x, Done(&d)
	}
}

// Decode decodes the payload of an entry of kind k into the type for that kind. An append is
// decoded into a, reusing its memory. All errors wrap ErrFormat.
func Decode(k Kind, p []byte, a *Append) (x any, err error) {
	switch {
	case k == KindAppend:
		return a, a.Decode(p)
	case !k.IsKnown():
		return nil, fmt.Errorf("%w: no decoder for entries of kind %s", ErrFormat, k)
	}
	return kinds[k].decode(p)
}

// String returns the name of the kind, or "unknown".
func (k Kind) String() string {
	if !k.IsKnown() {
		return "unknown"
	}
	return kinds[k].name
}

// IsKnown reports whether this binary can decode entries of this kind.
func (k Kind) IsKnown() bool { return int(k) < len(kinds) && kinds[k].name != "" }

// KindOf returns the kind of an encoded entry without verifying the entry. It returns 0 if b is too
// short.
func KindOf(b []byte) Kind {
	if len(b) < headerSize {
		return 0
	}
	return Kind(b[1])
}
