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

// kinds holds, for each known kind, its name (used as a metric label value), the level that
// introduced it, and the decoder for its payload.
var kinds = [...]struct {
	name   string
	level  uint32
	decode func(payload []byte) (any, error)
}{
	KindAppend: {"append", 1, nil}, // Decode handles appends itself.
	KindDelete: {"delete", 1, untyped(decodeDelete)},
	KindClean:  {"clean", 1, fromDecbuf(func(d *encoding.Decbuf) any { return Clean(ReadString(d)) })},
	KindCutoff: {"cutoff", 1, fromDecbuf(func(d *encoding.Decbuf) any { return Cutoff(d.Varint64()) })},
	KindUserSnapshot: {"snapshot", 1, fromDecbuf(func(d *encoding.Decbuf) any {
		return UserSnapshot{ReadString(d), ReadString(d), false}
	})},
	KindNoop:     {"noop", 1, func([]byte) (any, error) { return nil, nil }},
	KindSettings: {"settings", 1, untyped(decodeSettings)},
	KindDigest:   {"digest", 2, untyped(decodeDigest)},
	KindShipped:  {"shipped", 3, untyped(decodeShipped)},
	KindImport:   {"import", 5, untyped(decodeImport)},
	KindCompatibleSnapshot: {"common_snapshot", 7, fromDecbuf(func(d *encoding.Decbuf) any {
		return UserSnapshot{ReadString(d), ReadString(d), true}
	})},
	KindClockBack: {"clock_back", 6, fromDecbuf(func(d *encoding.Decbuf) any { return ClockBack(d.Varint64()) })},
	KindLowerCutoff: {"lower_cutoff", LevelOwnership, fromDecbuf(func(d *encoding.Decbuf) any {
		return LowerCutoff(d.Varint64())
	})},
	KindGuardedCutoff: {"guarded_cutoff", LevelOwnership, fromDecbuf(func(d *encoding.Decbuf) any {
		return GuardedCutoff{d.Varint64(), d.Uvarint64()}
	})},
	KindForget:      {"forget", LevelForget, untyped(decodeForget)},
	KindExpiry:      {"expiry", LevelRetentionRules, untyped(decodeExpiry)},
	KindGracePeriod: {"grace_period", LevelGracePeriod, untyped(decodeGracePeriod)},
	KindPurge:       {"purge", LevelGracePeriod, fromDecbuf(func(d *encoding.Decbuf) any { return Purge(d.Varint64()) })},
	KindRetention:   {"retention", LevelUndoWindow, untyped(decodeRetention)},
	KindErase:       {"erase", LevelErasure, fromDecbuf(func(d *encoding.Decbuf) any { return Erase{d.Uvarint64()} })},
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
	case k.Level() == 0:
		return nil, fmt.Errorf("%w: no decoder for entries of kind %s", ErrFormat, k)
	}
	return kinds[k].decode(p)
}

// String returns the name of the kind, or "unknown".
func (k Kind) String() string {
	if k.Level() == 0 {
		return "unknown"
	}
	return kinds[k].name
}

// Level returns the log format level that a node must support to apply an entry of this kind, or 0
// if the kind is unknown.
func (k Kind) Level() uint32 {
	if int(k) >= len(kinds) {
		return 0
	}
	return kinds[k].level
}

// KindOf returns the kind of an encoded entry without verifying the entry. It returns 0 if b is too
// short.
func KindOf(b []byte) Kind {
	if len(b) < headerSize {
		return 0
	}
	return Kind(b[1])
}
