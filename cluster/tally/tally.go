// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package tally counts the votes of a cluster's voters. A majority always means a majority of all
// voters, not of those that have voted.
package tally

import "slices"

// Tally holds at most one vote per voter.
type Tally[T any] struct {
	Voters int
	Votes  []T
}

// Quorum returns the number of votes that make a majority.
func (t Tally[T]) Quorum() int { return t.Voters/2 + 1 }

// Count returns the number of votes that satisfy the condition.
func (t Tally[T]) Count(condition func(T) bool) (n int) {
	for _, vote := range t.Votes {
		if condition(vote) {
			n++
		}
	}
	return n
}

// Holds reports whether the votes of a majority satisfy the condition.
func (t Tally[T]) Holds(condition func(T) bool) bool { return t.Count(condition) >= t.Quorum() }

// Quantile returns the lowest vote that a majority does not exceed, or false if too few have voted.
func (t Tally[T]) Quantile(compare func(a, b T) int) (vote T, ok bool) {
	if len(t.Votes) < t.Quorum() {
		return vote, false
	}
	return slices.SortedStableFunc(slices.Values(t.Votes), compare)[t.Quorum()-1], true
}

// MajorityOf returns the value that a majority has voted for, or false if there is none.
func MajorityOf[T comparable](t Tally[T]) (winner T, ok bool) {
	for _, candidate := range t.Votes {
		if t.Holds(func(vote T) bool { return vote == candidate }) {
			return candidate, true
		}
	}
	return winner, false
}

// MajorityBy is like MajorityOf for one part of each vote.
func MajorityBy[T any, P comparable](t Tally[T], part func(T) P) (winner P, ok bool) {
	parts := make([]P, len(t.Votes))
	for i, vote := range t.Votes {
		parts[i] = part(vote)
	}
	return MajorityOf(Tally[P]{Voters: t.Voters, Votes: parts})
}
