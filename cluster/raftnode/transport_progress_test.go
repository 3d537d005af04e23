// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

func TestOnlyStepsTowardACommitCount(t *testing.T) {
	const committed = 10
	s := &slowTransfers{committed: func() uint64 { return committed }, requests: map[raft.ServerID]slowRequest{}}
	for _, test := range []struct {
		name              string
		term, first, last uint64
		steps, want       uint64
	}{
		{name: "a follower catches up", term: 1, first: 5, last: committed, steps: 3, want: 0},
		{name: "an uncommitted entry", term: 1, first: 11, last: 11, steps: 3, want: 3},
		{name: "a retry gets no further", term: 1, first: 11, last: 12, steps: 3, want: 0},
		{name: "a retry gets further", term: 1, first: 11, last: 12, steps: 5, want: 2},
		{name: "another term", term: 2, first: 11, last: 11, steps: 1, want: 1},
	} {
		before := s.steps.Load()
		s.begin("n1", &raft.AppendEntriesRequest{Term: test.term, Entries: []*raft.Log{{Index: test.first}, {Index: test.last}}})
		for step := range test.steps {
			s.moved("n1", step+1)
		}
		require.Equal(t, test.want, s.steps.Load()-before, test.name)
	}
}
