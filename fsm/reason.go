// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"errors"

	promstorage "github.com/prometheus/prometheus/storage"
)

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
	NotOwner    Reason = 6 // A stale marker for a series with another owner; see entry.WriteOptions.
	// TooManySeries means that a new series would exceed the SeriesLimit. Only a Batch returns it;
	// Apply never does.
	TooManySeries Reason = 7
)

// RejectionReasons lists the rejection reasons that are reported to clients.
var RejectionReasons = []Reason{TooOld, OutOfOrder, Duplicate, OutOfBounds, Invalid, TooManySeries}

// ErrTooManySeries is the error for a new series that would exceed the SeriesLimit.
var ErrTooManySeries = errors.New("too many series: new series are rejected (see /api/v1/cluster for the limit and the largest metrics)")

// reasons maps each Reason to its value of the "reason" metric label and to the error that
// Prometheus's storage would return.
var reasons = [...]struct {
	label string
	err   error
}{
	Accepted:      {"accepted", nil},
	TooOld:        {"too_old", promstorage.ErrTooOldSample},
	OutOfOrder:    {"out_of_order", promstorage.ErrOutOfOrderSample},
	Duplicate:     {"duplicate", promstorage.ErrDuplicateSampleForTimestamp},
	OutOfBounds:   {"out_of_bounds", promstorage.ErrOutOfBounds},
	Invalid:       {"invalid", errors.New("invalid sample")},
	NotOwner:      {"not_owner", promstorage.ErrOutOfOrderSample},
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
