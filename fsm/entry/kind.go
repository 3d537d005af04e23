// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"fmt"

	"github.com/prometheus/prometheus/tsdb/encoding"
)

// Level is the newest level of the log format that this binary knows. A level is
// raised whenever the log may hold something that older binaries cannot read: a
// new kind of entry, or a new meaning of an old one. What a cluster may use is
// Settings.MinVersion, which its leader raises once every member knows it.
const Level = 9

// LevelOwnership is the first level at which the bucket catalog records the owner of each block,
// Settings carries the values that a majority of the voters agrees on, and the retention cutoff
// can be lowered.
const LevelOwnership = 9

// LevelLoneExemplars is from where on an append keeps exemplars of series that have no samples of late: a restored backup has
// those.
const LevelLoneExemplars = 5

// LevelEndedSeries is from where on a delete drops the series that it leaves without a sample of late, and a stale marker makes no
// series: both would take room that others need.
const LevelEndedSeries = 6

// LevelSlots is from where on an append may tell which scrape it is, see Slot.
const LevelSlots = 6

// LevelTerms is from where on a state tells of which log it is, see snapshot.Terms.
const LevelTerms = 6

// LevelPairs is from where on an append may tell which of several replicas has sent it.
const LevelPairs = 8

// LevelStarts is from where on samples may have start timestamps, in the log and in blocks, and blocks may have XOR2 chunks.
const LevelStarts = 7

// LevelHistory is from where on deletes and imports are noted for the history in the object storage.
const LevelHistory = 6

// Kind is the second byte of an entry. The numbers are on disk.
type Kind byte

// The kinds of entries, each with a type of its name.
const (
	KindAppend         Kind = 1
	KindDelete         Kind = 2
	KindClean          Kind = 3
	KindCutoff         Kind = 4
	KindUserSnapshot   Kind = 5
	KindNoop           Kind = 6
	KindSettings       Kind = 7
	KindDigest         Kind = 8
	KindShipped        Kind = 9
	KindImport         Kind = 10
	KindClockBack      Kind = 11
	KindCommonSnapshot Kind = 12 // a UserSnapshot that is Common
	KindLowerCutoff    Kind = 13
	KindGuardedCutoff  Kind = 14
)

// kinds tells the name of each kind, which is the value of a metrics label, the
// level at which it appeared, and how its payload is read. A kind that is not in
// it is unknown.
var kinds = [...]struct {
	name   string
	level  uint32
	decode func(payload []byte) (any, error)
}{
	KindAppend:         {"append", 1, nil}, // see Decode
	KindDelete:         {"delete", 1, as(decodeDelete)},
	KindClean:          {"clean", 1, short(func(d *encoding.Decbuf) any { return Clean(ReadString(d)) })},
	KindCutoff:         {"cutoff", 1, short(func(d *encoding.Decbuf) any { return Cutoff(d.Varint64()) })},
	KindUserSnapshot:   {"snapshot", 1, short(func(d *encoding.Decbuf) any { return UserSnapshot{ReadString(d), ReadString(d), false} })},
	KindNoop:           {"noop", 1, func([]byte) (any, error) { return nil, nil }},
	KindSettings:       {"settings", 1, as(decodeSettings)},
	KindDigest:         {"digest", 2, as(decodeDigest)},
	KindShipped:        {"shipped", 3, as(decodeShipped)},
	KindImport:         {"import", 5, as(decodeImport)},
	KindCommonSnapshot: {"common_snapshot", 7, short(func(d *encoding.Decbuf) any { return UserSnapshot{ReadString(d), ReadString(d), true} })},
	KindClockBack:      {"clock_back", 6, short(func(d *encoding.Decbuf) any { return ClockBack(d.Varint64()) })},
	KindLowerCutoff:    {"lower_cutoff", LevelOwnership, short(func(d *encoding.Decbuf) any { return LowerCutoff(d.Varint64()) })},
	KindGuardedCutoff:  {"guarded_cutoff", LevelOwnership, short(func(d *encoding.Decbuf) any { return GuardedCutoff{d.Varint64(), d.Uvarint64()} })},
}

// as forgets the type of what decode returns.
func as[T any](decode func([]byte) (T, error)) func([]byte) (any, error) {
	return func(p []byte) (any, error) { return decode(p) }
}

// short is for payloads of a few values.
func short(decode func(*encoding.Decbuf) any) func([]byte) (any, error) {
	return func(p []byte) (any, error) {
		d := encoding.Decbuf{B: p}
		x := decode(&d)
		return x, Done(&d)
	}
}

// Decode reads the payload of an entry of kind k into the type for it. An append
// is read into a, whose memory it uses again. Errors are ErrFormat.
func Decode(k Kind, p []byte, a *Append) (x any, err error) {
	switch {
	case k == KindAppend:
		return a, a.Decode(p)
	case k.Level() == 0:
		return nil, fmt.Errorf("%w: no decoder for entries of kind %s", ErrFormat, k)
	}
	return kinds[k].decode(p)
}

func (k Kind) String() string {
	if k.Level() == 0 {
		return "unknown"
	}
	return kinds[k].name
}

// Level is what a node must know to apply an entry of this kind; 0 for an unknown kind.
func (k Kind) Level() uint32 {
	if int(k) >= len(kinds) {
		return 0
	}
	return kinds[k].level
}

// KindOf returns the kind of an encoded entry without checking it; 0 for what is too short.
func KindOf(b []byte) Kind {
	if len(b) < headSize {
		return 0
	}
	return Kind(b[1])
}
