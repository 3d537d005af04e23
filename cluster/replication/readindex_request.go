// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package replication

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/deucaliondb/deucalion/cluster/peers"
)

// maxReadIndexRequest leaves ample room for a node ID.
const maxReadIndexRequest = 16 << 10

// readIndexRequest is a follower's request for a read index.
type readIndexRequest struct {
	position []byte // See divergenceCheck.position.
	term     uint64 // The follower's term after its reads began, or 0 if it has lost its term.
	follower string
}

func (r readIndexRequest) encode() []byte {
	b := binary.BigEndian.AppendUint64(slices.Clone(r.position), r.term)
	return append(b, r.follower...)
}

func decodeReadIndexRequest(b []byte) (readIndexRequest, error) {
	if len(b) < positionBytes+8 {
		return readIndexRequest{}, fmt.Errorf("read index request has %d bytes, expected at least %d", len(b), positionBytes+8)
	}
	position, rest := b[:positionBytes], b[positionBytes:]
	return readIndexRequest{position: position, term: binary.BigEndian.Uint64(rest), follower: string(rest[8:])}, nil
}

// completesQuorum reports whether the follower and the leader of term are a quorum of the voters in
// that term. The request then proves as much as step 3 of leaderRound, for this follower's reads only:
// other reads may have begun after it was sent.
func (r readIndexRequest) completesQuorum(leader string, term uint64, voters []string) bool {
	bothVote := r.follower != leader && slices.Contains(voters, r.follower) && slices.Contains(voters, leader)
	return bothVote && r.term == term && peers.Majority(len(voters)) <= 2
}
