// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/prometheus/prometheus/tsdb/encoding"

	"github.com/deucaliondb/deucalion/storage/expiry"
)

// Expiry is an entry that replaces the retention policy and the cutoffs of its rules, and ends any
// grace period. Local samples that were removable before the entry stay deleted.
type Expiry struct{ Policy expiry.Policy }

// EncodeExpiry returns the entry for x.
func EncodeExpiry(x Expiry) []byte { return seal(appendPolicy(newEntry(KindExpiry), x.Policy)) }

func decodeExpiry(p []byte) (x Expiry, err error) {
	d := encoding.Decbuf{B: p}
	if x.Policy, err = readPolicy(&d); err != nil {
		return Expiry{}, err
	}
	return x, Done(&d)
}

// GracePeriod is an entry like Expiry that keeps some of the expired samples.
type GracePeriod struct {
	// State must have a Grace.
	State expiry.State
	// Continues makes the entry void unless a grace period is running, because a tombstone cleanup
	// may have ended the one that the proposer saw.
	Continues bool
}

// EncodeGracePeriod returns the entry for x.
func EncodeGracePeriod(x GracePeriod) []byte {
	b := appendPolicy(appendFlag(newEntry(KindGracePeriod), x.Continues), x.State.Policy)
	return seal(appendGrace(b, x.State.Grace))
}

func decodeGracePeriod(p []byte) (x GracePeriod, err error) {
	d := encoding.Decbuf{B: p}
	x.Continues = d.Byte() != 0
	if x.State.Policy, err = readPolicy(&d); err != nil {
		return GracePeriod{}, err
	}
	if x.State.Grace, err = readGrace(&d, x.State.Policy); err != nil {
		return GracePeriod{}, err
	}
	return x, Done(&d)
}

// Retention is an entry that replaces the whole retention state, including the retention times. It has
// taken the place of Expiry and GracePeriod, which only old logs and states contain.
type Retention struct {
	State expiry.State
	// Continues is as in GracePeriod.
	Continues bool
}

// EncodeRetention returns the entry for x.
func EncodeRetention(x Retention) []byte {
	s := x.State
	b := appendPolicy(appendFlag(newEntry(KindRetention), x.Continues), s.Policy)
	b = appendFlag(appendTimes(b, s.Times), s.Grace != nil)
	if s.Grace != nil {
		b = appendGrace(b, s.Grace)
	}
	for _, old := range s.Previous() {
		b = appendTimes(b, old.Times)
	}
	return seal(b)
}

func decodeRetention(p []byte) (x Retention, err error) {
	d, s := encoding.Decbuf{B: p}, &x.State
	x.Continues = d.Byte() != 0
	if s.Policy, err = readPolicy(&d); err != nil {
		return Retention{}, err
	}
	s.Times = readTimes(&d)
	if d.Err() == nil && !s.Times.Known() {
		return Retention{}, fmt.Errorf("%w: the retention time is missing", ErrFormat)
	}
	if d.Byte() != 0 {
		if s.Grace, err = readGrace(&d, s.Policy); err != nil {
			return Retention{}, err
		}
	}
	for i := range s.Previous() {
		s.Grace.Previous[i].Times = readTimes(&d)
	}
	return x, Done(&d)
}

func appendFlag(b []byte, set bool) []byte {
	if set {
		return append(b, 1)
	}
	return append(b, 0)
}

func appendTimes(b []byte, t expiry.Times) []byte {
	for _, d := range []time.Duration{t.Local, t.Bucket, t.UndoWindow} {
		b = binary.AppendVarint(b, int64(d))
	}
	return b
}

func readTimes(d *encoding.Decbuf) expiry.Times {
	return expiry.Times{Local: time.Duration(d.Varint64()), Bucket: time.Duration(d.Varint64()), UndoWindow: time.Duration(d.Varint64())}
}

func appendGrace(b []byte, g *expiry.Grace) []byte {
	for _, t := range g.Removal {
		b = binary.AppendVarint(b, t)
	}
	b = binary.AppendVarint(binary.AppendVarint(b, int64(g.Deferred.Retention)), g.Deferred.Cutoff)
	b = binary.AppendUvarint(b, uint64(len(g.Previous)))
	for _, old := range g.Previous {
		b = binary.AppendVarint(binary.AppendVarint(appendPolicy(b, old.Policy), int64(old.Longest)), old.Until)
	}
	return b
}

func readGrace(d *encoding.Decbuf, p expiry.Policy) (*expiry.Grace, error) {
	g := &expiry.Grace{}
	for _, r := range p {
		t := d.Varint64()
		if d.Err() == nil && t > r.Cutoff {
			return nil, fmt.Errorf("%w: a retention rule removes samples that it does not hide", ErrFormat)
		}
		g.Removal = append(g.Removal, t)
	}
	g.Deferred = expiry.Rule{Retention: time.Duration(d.Varint64()), Cutoff: d.Varint64()}
	for n := d.Uvarint64(); n > 0 && d.Err() == nil; n-- {
		old, err := readPolicy(d)
		if err != nil {
			return nil, err
		}
		g.Previous = append(g.Previous, expiry.Previous{Policy: old, Longest: time.Duration(d.Varint64()), Until: d.Varint64()})
	}
	return g, nil
}

// Purge is an entry that frees disk space. It deletes the local samples before a time, in
// milliseconds, that the retention policy has expired, even in a grace period.
type Purge int64

// EncodePurge returns a Purge entry.
func EncodePurge(before int64) []byte { return seal(binary.AppendVarint(newEntry(KindPurge), before)) }

func appendPolicy(b []byte, p expiry.Policy) []byte {
	b = binary.AppendUvarint(b, uint64(len(p)))
	for _, r := range p {
		b = binary.AppendVarint(binary.AppendVarint(appendMatchers(b, r.Matchers), int64(r.Retention)), r.Cutoff)
	}
	return b
}

func readPolicy(d *encoding.Decbuf) (p expiry.Policy, err error) {
	for n := d.Uvarint64(); n > 0 && d.Err() == nil; n-- {
		var r expiry.Rule
		if r.Matchers, err = readMatchers(d); err != nil {
			return nil, err
		}
		r.Retention, r.Cutoff = time.Duration(d.Varint64()), d.Varint64()
		p = append(p, r)
	}
	return p, nil
}
