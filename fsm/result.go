// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/encoding"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// Result is the result of applying an entry. It is the same on every node. If Unknown, Late or
// Taken is set, no part of the entry was applied.
type Result struct {
	Index   uint64    // Log index of the entry.
	Unknown bool      // The entry referred to the ID of a dropped series.
	Late    bool      // The entry was not committed in its fencing term.
	Taken   bool      // Another node's scrape has already filled the scrape slot.
	Err     string    // Why an entry other than an append was rejected, or empty.
	Refused []Refusal // Rejected samples of an append, sorted by position.

	Exemplars uint32 // Number of exemplars of an append that were not stored.

	dedup aside // Local to this node; not marshaled.
}

// Refusal identifies a rejected sample by its position among all samples of an append entry, in
// payload order.
type Refusal struct {
	Pos    uint32
	Reason Reason
}

const resultVersion = 1

// MarshalBinary encodes r so that the leader can send it to the node that forwarded the entry.
func (r Result) MarshalBinary() ([]byte, error) {
	b := []byte{resultVersion, 0}
	for bit, set := range []bool{r.Unknown, r.Late, r.Taken} {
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
	return binary.AppendUvarint(b, uint64(r.Exemplars)), nil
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
		r.Refused = append(r.Refused, Refusal{uint32(d.Uvarint()), Reason(d.Byte())})
	}
	r.Exemplars = uint32(d.Uvarint())
	if d.Err() == nil && d.Len() > 0 {
		return errors.New("decode result: trailing bytes")
	}
	return d.Err()
}

// Reason says why a sample was rejected. The values are sent between nodes and must not change.
type Reason uint8

// The possible results for a sample.
const (
	Accepted    Reason = 0
	TooOld      Reason = 1 // Below the retention cutoff, or too far behind the newest sample.
	OutOfOrder  Reason = 2 // Older than the series' newest sample, with no out-of-order window.
	Duplicate   Reason = 3 // A different value is already stored at the timestamp.
	OutOfBounds Reason = 4 // Too far in the future by the receiving node's clock.
	Invalid     Reason = 5 // The labels or the histogram cannot be stored.
	NotOwner    Reason = 6 // A stale marker for a series with another owner; see entry.Claim.
	// TooManySeries means that a new series would exceed the SeriesLimit. Only a Batch returns it;
	// Apply never does.
	TooManySeries Reason = 7
)

// Refusals lists the rejection reasons that are reported to clients.
var Refusals = []Reason{TooOld, OutOfOrder, Duplicate, OutOfBounds, Invalid, TooManySeries}

// ErrTooManySeries is the error for a new series that would exceed the SeriesLimit.
var ErrTooManySeries = errors.New("too many series: new series are rejected (see /api/v1/cluster for the limit and the largest metrics)")

// reasons maps each Reason to its value of the "reason" metric label and to the error that
// Prometheus's storage would return.
var reasons = [...]struct {
	label string
	err   error
}{
	Accepted:      {"accepted", nil},
	TooOld:        {"too_old", storage.ErrTooOldSample},
	OutOfOrder:    {"out_of_order", storage.ErrOutOfOrderSample},
	Duplicate:     {"duplicate", storage.ErrDuplicateSampleForTimestamp},
	OutOfBounds:   {"out_of_bounds", storage.ErrOutOfBounds},
	Invalid:       {"invalid", errors.New("invalid sample")},
	NotOwner:      {"not_owner", storage.ErrOutOfOrderSample},
	TooManySeries: {"too_many_series", ErrTooManySeries},
}

// known maps reasons that were added by a newer version to Invalid.
func (r Reason) known() Reason {
	if int(r) >= len(reasons) {
		return Invalid
	}
	return r
}

// String returns the value of the "reason" metric label.
func (r Reason) String() string { return reasons[r.known()].label }

// Err returns the equivalent error of Prometheus's storage, or nil for Accepted.
func (r Reason) Err() error { return reasons[r.known()].err }

var (
	// ErrTermOver is returned for a write whose fencing term is over, because another leader has
	// taken over.
	ErrTermOver = errors.New("write rejected because the leader's term is over")
	// ErrBehind is returned for a batch whose apparently new series exceed the series limit, if
	// this node is too far behind the log to determine whether the cluster already has them.
	ErrBehind = errors.New("this node is too far behind the log to determine whether the series are new; try again")
	// ErrUnknownTask is returned for a tombstone cleanup, user snapshot, digest or import that this
	// node has no record of.
	ErrUnknownTask = errors.New("unknown task")
	// ErrLowDisk is returned if a node skipped a user snapshot for lack of free disk space.
	ErrLowDisk = errors.New("the disk is nearly full")
	// ErrLeaveOut is returned by ImportFiles.Ensure to skip an import. That is allowed only if this
	// is the last remaining node, because its state would diverge from that of any other.
	ErrLeaveOut = errors.New("import skipped")
	// ErrClosed is returned by waits that Close interrupts.
	ErrClosed = errors.New("state machine is closed")
)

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
