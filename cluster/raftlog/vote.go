// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"bytes"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// orderedVotes stores the candidate of a vote before the term of that vote.
//
// Workaround: Raft stores a vote with two calls, first the term and then the candidate. After a
// crash between them, the previous candidate would get the new term's vote without a comparison of
// logs (hashicorp/raft#661).
//
// In the reverse order, a crash leaves the new candidate with the previous vote's term. Raft never
// uses that pair, because it has already stored the new term as its current term, and rejects
// requests for older terms. The node may vote again in the new term, because Raft grants a vote only
// after both calls.
//
// Cost: one more transaction for a node's first vote. Test: TestCrashDuringVote.
type orderedVotes struct {
	raft.StableStore
	pendingTerm atomic.Uint64 // The term of a vote whose candidate has not been set yet, or 0.
}

func (s *orderedVotes) SetUint64(k []byte, v uint64) error {
	if !bytes.Equal(k, keyLastVoteTerm) {
		return s.StableStore.SetUint64(k, v)
	}
	s.pendingTerm.Store(v)
	previous, err := s.GetUint64(k)
	if err != nil || previous > 0 {
		return err
	}
	// Create the key before the first candidate, because inspectStable, also in released versions,
	// takes a candidate without a vote term for corruption. No election has term 0.
	return s.StableStore.SetUint64(k, 0)
}

func (s *orderedVotes) Set(k, v []byte) error {
	if err := s.StableStore.Set(k, v); err != nil || !bytes.Equal(k, keyLastVoteCand) {
		return err
	}
	term := s.pendingTerm.Swap(0)
	if term == 0 {
		return nil // raftStable has skipped a term that is already stored.
	}
	return s.StableStore.SetUint64(keyLastVoteTerm, term)
}
