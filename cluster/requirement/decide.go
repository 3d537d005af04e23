// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package requirement

import (
	"errors"

	"github.com/deucaliondb/deucalion/cluster/tally"
)

// decide returns the required features after a vote. A feature without a majority keeps its state.
func decide(required Set, votes tally.Tally[Offer]) Set {
	for _, f := range features {
		switch {
		case votes.Holds(func(o Offer) bool { return o.On&f.set != 0 }):
			required |= f.set
		case votes.Holds(func(o Offer) bool { return o.Off&f.set != 0 }):
			required &^= f.set
		}
	}
	return required
}

// Verdict says which features a node may need. The zero value means that it can serve.
type Verdict struct {
	// Lacking holds the required features that the node leaves unspecified.
	Lacking Set
	// Unverified holds the features that the node leaves unspecified, while it cannot tell whether
	// they are required.
	Unverified Set
	// WasOpen reports whether this process has already served without all the protections in Lacking.
	// That is the case on the last nodes of a rolling restart that turns them on.
	WasOpen bool
}

// Err returns the cause and the remedy if the node lacks a feature, and otherwise nil.
func (v Verdict) Err() error {
	if v.Lacking == 0 {
		return nil
	}
	return errors.New(v.Lacking.explain())
}

// knowledge holds the inputs of judge.
type knowledge struct {
	*view
	stored        stored
	marker        marker
	applied       uint64 // Only needed before the catch-up.
	servedWithout Set
}

func judge(offer Offer, k knowledge) Verdict {
	// The majority counts at once, because the leader may run the previous release, or be slow.
	required := k.recorded | k.ofMajority | k.marker.required(offer)
	if !k.caughtUp {
		required |= k.stored.required | k.reported
	}
	v := Verdict{Lacking: required & offer.unspecified()}
	exposed := v.Lacking & Protections
	v.WasOpen = exposed != 0 && exposed&^k.servedWithout == 0

	hasOnlyStoredData := k.stored.index > 0 && k.applied <= k.stored.index
	if !k.caughtUp && !k.heard && !hasOnlyStoredData {
		v.Unverified = offer.unspecified()
	}
	return v
}
