// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import "slices"

// Term records the start of a Raft term: the index of its first entry, and the hash of all entries
// up to and including that one.
type Term struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
	Sum   uint64 `json:"sum"`
}

// Terms lists the most recent terms of a state, oldest first. It lets a node detect that another
// node's state has diverged. Raft cannot do that, because it identifies entries by index and term
// only, and a term can start twice after disks are rolled back to an earlier state.
type Terms []Term

// MaxTerms is the number of terms that a state keeps.
const MaxTerms = 64

// Newest returns the most recent term, or the zero value if t is empty.
func (t Terms) Newest() (last Term) {
	if len(t) > 0 {
		last = t[len(t)-1]
	}
	return last
}

// Has reports whether a state with the given index and newest term belongs to the log that t
// describes, as far as t can show. If it does not, shared is an index up to which both have the
// same entries, or 0 if none is known.
func (t Terms) Has(index uint64, last Term) (ok bool, shared uint64) {
	next := 0
	if last.Term > 0 {
		i := slices.IndexFunc(t, func(x Term) bool { return x.Term >= last.Term })
		switch {
		case i < 0: // The other state has a newer term than any in t.
			return true, 0
		case t[i] == last:
			shared, next = last.Index, i+1
		case i > 0 || t[i].Term == last.Term:
			return false, 0
		}
	}
	return next == len(t) || index < t[next].Index, shared
}

// Shared returns an index up to which another state, with the given index and terms, has the same
// entries as the log that t describes. Entries that precede the known terms are assumed to be the
// same.
func (t Terms) Shared(index uint64, other Terms) uint64 {
	next, otherNext := 0, 0 // Positions after the newest term that both have.
	for i, x := range t {
		if k := slices.Index(other, x); k >= 0 {
			next, otherNext = i+1, k+1
		}
	}
	if next == 0 && len(t) > 0 && other.Newest().Term < t[0].Term {
		otherNext = len(other)
	}
	if next < len(t) {
		index = min(index, t[next].Index-1)
	}
	if otherNext < len(other) {
		index = min(index, other[otherNext].Index-1)
	}
	return index
}
