// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"fmt"
	"io"
	"os"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

// observedStable calls afterWrite after each transaction of a stable store.
type observedStable struct {
	raft.StableStore
	afterWrite func(key []byte)
}

func (s observedStable) Set(k, v []byte) error {
	defer s.afterWrite(k)
	return s.StableStore.Set(k, v)
}

func (s observedStable) SetUint64(k []byte, v uint64) error {
	defer s.afterWrite(k)
	return s.StableStore.SetUint64(k, v)
}

// startVoter runs Raft on the stores. The returned function requests its vote for a candidate whose
// log ends at lastIndex in term 1, and reports whether the vote was granted.
func startVoter(t *testing.T, s *Stores) func(candidate string, term, lastIndex uint64) bool {
	config := raft.DefaultConfig()
	config.LocalID, config.LogOutput = "voter", io.Discard
	config.HeartbeatTimeout, config.ElectionTimeout = time.Hour, time.Hour
	address, transport := raft.NewInmemTransport("voter")
	r, err := raft.NewRaft(config, &raft.MockFSM{}, s.Log, s.Stable, raft.NewInmemSnapshotStore(), transport)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, r.Shutdown().Error()) })
	_, client := raft.NewInmemTransportWithTimeout("client", time.Minute)
	client.Connect(address, transport)
	return func(candidate string, term, lastIndex uint64) bool {
		request := raft.RequestVoteRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, Addr: []byte(candidate)},
			Term:      term, LastLogTerm: 1, LastLogIndex: lastIndex,
		}
		var response raft.RequestVoteResponse
		require.NoError(t, client.RequestVote(config.LocalID, address, &request, &response))
		return response.Granted
	}
}

// TestCrashDuringVote copies the files after each transaction of a vote, as a crash would leave
// them, and starts Raft on each copy.
func TestCrashDuringVote(t *testing.T) {
	const oldTerm, newTerm, outdatedLog, currentLog = 2, 3, 1, 2
	for _, votedBefore := range []bool{false, true} {
		dir := t.TempDir()
		s, err := openTestStores(t, dir, WAL)
		require.NoError(t, err)
		require.NoError(t, s.Log.StoreLogs([]*raft.Log{{Index: outdatedLog, Term: 1}, {Index: currentLog, Term: 1}}))
		require.NoError(t, s.SetTerm(oldTerm))
		if votedBefore {
			require.NoError(t, s.Stable.SetUint64(keyLastVoteTerm, oldTerm))
			require.NoError(t, s.Stable.Set(keyLastVoteCand, []byte("previous")))
		}

		type crash struct {
			after, dir string
			err        error
		}
		var crashes []crash
		votes := s.stable.(guardedStable).StableStore.(*orderedVotes)
		votes.StableStore = observedStable{votes.StableStore, func(key []byte) {
			image := t.TempDir()
			crashes = append(crashes, crash{string(key), image, os.CopyFS(image, os.DirFS(dir))})
		}}
		require.True(t, startVoter(t, s)("next", newTerm, currentLog))
		require.GreaterOrEqual(t, len(crashes), 3, "the current term, the candidate and the vote's term")

		for i, c := range crashes {
			t.Run(fmt.Sprintf("voted before %t, crash after %s", votedBefore, c.after), func(t *testing.T) {
				require.NoError(t, c.err)
				s, err := openTestStores(t, c.dir, WAL)
				require.NoError(t, err, "a crash must not look like corruption")
				vote := startVoter(t, s)
				require.False(t, vote("next", oldTerm, currentLog), "a second vote in the old term")
				require.False(t, vote("previous", newTerm, outdatedLog), "a vote without a comparison of logs")

				complete := i == len(crashes)-1
				require.Equal(t, !complete, vote("rival", newTerm, currentLog), "only an incomplete vote is free")
				require.Equal(t, complete, vote("next", newTerm, currentLog), "exactly one vote in the new term")
			})
		}
	}
}
