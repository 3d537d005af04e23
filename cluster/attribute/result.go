// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package attribute

import "fmt"

// State is the outcome of reading a node attribute or a status field.
type State int

const (
	// NotReported means that the node's report is recent but lacks the value. Either the node has
	// nothing to report, or it runs a version that does not know the name.
	NotReported State = iota
	// Present means that the value comes from a recent report and was decoded.
	Present
	// Stale means that the node is unreachable or that its latest report is too old.
	Stale
	// Undecodable means that the node's report is recent, but the value is not of the expected
	// type.
	Undecodable
)

// String returns the state in words.
func (s State) String() string {
	switch s {
	case NotReported:
		return "not reported"
	case Present:
		return "present"
	case Stale:
		return "stale"
	case Undecodable:
		return "undecodable"
	}
	return fmt.Sprintf("State(%d)", int(s))
}

// Result is a node attribute or status field as read from one node's report.
type Result[T any] struct {
	State State
	// Value is the zero value unless State is Present. See LastKnown for the value of a stale
	// report.
	Value T
	// Err is the decoding error. It is set if State is Undecodable, and also if a stale report
	// holds an undecodable value.
	Err error

	lastKnown T
	decoded   bool // Whether lastKnown is valid.
}

// Or returns the value if it is Present, and fallback in every other state.
func (r Result[T]) Or(fallback T) T {
	if r.State == Present {
		return r.Value
	}
	return fallback
}

// LastKnown returns the value in the node's latest report, even if that report is stale. ok is
// false if the report lacks the value or the value is undecodable.
func (r Result[T]) LastKnown() (value T, ok bool) { return r.lastKnown, r.decoded }

// Reported reports whether the node's latest report includes the name, even if the report is stale
// or the value is undecodable. Use it for attributes whose presence alone carries the meaning.
func (r Result[T]) Reported() bool { return r.decoded || r.Err != nil }

func read[T any](s Set, name string, cache *decodeCache[T]) Result[T] {
	var r Result[T]
	value, found, err := cache.decode(s, name)
	if r.Err = err; found && err == nil {
		r.lastKnown, r.decoded = value, true
	}
	switch {
	case s.Stale:
		r.State = Stale
	case !found:
		r.State = NotReported
	case err != nil:
		r.State = Undecodable
	default:
		r.State, r.Value = Present, value
	}
	return r
}
