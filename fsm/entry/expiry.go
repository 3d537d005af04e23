// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/prometheus/prometheus/tsdb/encoding"

	"github.com/deucaliondb/deucalion/internal/expiry"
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
	b, g := append(newEntry(KindGracePeriod), 0), x.State.Grace
	if x.Continues {
		b[headerSize] = 1
	}
	b = appendPolicy(b, x.State.Policy)
	for _, t := range g.Removal {
		b = binary.AppendVarint(b, t)
	}
	b = binary.AppendVarint(binary.AppendVarint(b, int64(g.Deferred.Retention)), g.Deferred.Cutoff)
	b = binary.AppendUvarint(b, uint64(len(g.Previous)))
	for _, old := range g.Previous {
		b = binary.AppendVarint(binary.AppendVarint(appendPolicy(b, old.Policy), int64(old.Longest)), old.Until)
	}
	return seal(b)
}

func decodeGracePeriod(p []byte) (x GracePeriod, err error) {
	d, g := encoding.Decbuf{B: p}, &expiry.Grace{}
	x.Continues, x.State.Grace = d.Byte() != 0, g
	if x.State.Policy, err = readPolicy(&d); err != nil {
		return GracePeriod{}, err
	}
	for _, r := range x.State.Policy {
		t := d.Varint64()
		if d.Err() == nil && t > r.Cutoff {
			return GracePeriod{}, fmt.Errorf("%w: a retention rule removes samples that it does not hide", ErrFormat)
		}
		g.Removal = append(g.Removal, t)
	}
	g.Deferred = expiry.Rule{Retention: time.Duration(d.Varint64()), Cutoff: d.Varint64()}
	for n := d.Uvarint64(); n > 0 && d.Err() == nil; n-- {
		old, err := readPolicy(&d)
		if err != nil {
			return GracePeriod{}, err
		}
		g.Previous = append(g.Previous, expiry.Previous{Policy: old, Longest: time.Duration(d.Varint64()), Until: d.Varint64()})
	}
	return x, Done(&d)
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
