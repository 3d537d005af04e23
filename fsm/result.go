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

// Result is what applying an entry gave. It is the same on every node.
type Result struct {
	Index   uint64    // log index of the entry
	Unknown bool      // the entry named a series id that is gone; nothing of it was applied
	Late    bool      // the entry came after the term that it claims; nothing of it was applied
	Taken   bool      // another node's scrape has the interval of this one; nothing of it was applied
	Err     string    // why an entry other than an append was refused; "" if it was not
	Refused []Refusal // of an append, by position

	Exemplars uint32 // of an append: how many were not kept

	aside aside // this node alone knows it
}

// Refusal names a sample of an append entry by its position among all samples
// of the entry, in payload order.
type Refusal struct {
	Pos    uint32
	Reason Reason
}

const resultVersion = 1

// MarshalBinary encodes r for the way from the leader to the proposing node.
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

// UnmarshalBinary decodes what MarshalBinary made.
func (r *Result) UnmarshalBinary(b []byte) error {
	d := encoding.Decbuf{B: b}
	if v := d.Byte(); v != resultVersion && d.Err() == nil {
		return fmt.Errorf("result version %d, want %d", v, resultVersion)
	}
	flags := d.Byte()
	*r = Result{
		Unknown: flags&1 != 0, Late: flags&2 != 0, Taken: flags&4 != 0,
		Index: d.Uvarint64(), Err: entry.ReadString(&d),
	}
	n := d.Uvarint()
	if n > d.Len()/2 {
		return errors.New("result: more refusals than bytes")
	}
	for range n {
		r.Refused = append(r.Refused, Refusal{uint32(d.Uvarint()), Reason(d.Byte())})
	}
	r.Exemplars = uint32(d.Uvarint())
	if d.Err() == nil && d.Len() > 0 {
		return errors.New("result: trailing bytes")
	}
	return d.Err()
}

// Reason says why a sample was refused. The numbers travel over the network.
type Reason uint8

// Reasons, see admit.
const (
	Accepted    Reason = 0
	TooOld      Reason = 1 // below the cutoff, or too far behind the newest sample
	OutOfOrder  Reason = 2 // older than the series' newest, without an out-of-order window
	Duplicate   Reason = 3 // the timestamp has another value
	OutOfBounds Reason = 4 // too far in the future of the receiving node's clock
	Invalid     Reason = 5 // labels or histogram that cannot be stored
	NotOwner    Reason = 6 // a stale marker for a series that somebody else has written since, see entry.Claim
	// TooManySeries: a new series beyond the SeriesLimit. Whoever fills a Batch decides that, the log never does.
	TooManySeries Reason = 7
)

// Refusals are the reasons that writers are told.
var Refusals = []Reason{TooOld, OutOfOrder, Duplicate, OutOfBounds, Invalid, TooManySeries}

// ErrTooManySeries is why a new series is refused.
var ErrTooManySeries = errors.New("too many series: no new ones are taken (/api/v1/cluster tells how many there may be, and what has most)")

// reasons has, for each, the value of the metrics label reason, and what Prometheus's storage would have returned.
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

// known makes a reason of a newer version Invalid.
func (r Reason) known() Reason {
	if int(r) >= len(reasons) {
		return Invalid
	}
	return r
}

func (r Reason) String() string { return reasons[r.known()].label }

// Err is an error of Prometheus's storage.
func (r Reason) Err() error { return reasons[r.known()].err }

var (
	// ErrTermOver is returned for a batch that claims a Raft term which is over: another
	// leader does this work now.
	ErrTermOver = errors.New("the term of this leader is over")
	// ErrBehind is returned for a batch with new series for which there is no room: the cluster may know them already, and this
	// node may not. It is too far behind the log to tell.
	ErrBehind = errors.New("this node is behind the log and cannot tell whether series are new; try again")
	// ErrUnknownTask is returned for a clean, user snapshot or digest that this node
	// does not remember.
	ErrUnknownTask = errors.New("unknown task")
	// ErrLowDisk is why a node made no user snapshot.
	ErrLowDisk = errors.New("the disk is nearly full")
	// ErrLeaveOut is what ImportFiles.Ensure returns for an import that shall have no effect. Only where a single node is
	// left may it do so: it would differ from the others.
	ErrLeaveOut = errors.New("import is left out")
	// ErrClosed is returned by waits that Close interrupts.
	ErrClosed = errors.New("state machine is closed")
)

// appendError returns the error for an append that was rejected as a whole, or nil.
func (r Result) appendError() error {
	switch {
	case r.Late:
		return ErrTermOver
	case r.Err != "":
		return fmt.Errorf("append refused: %s", r.Err)
	}
	return nil
}
