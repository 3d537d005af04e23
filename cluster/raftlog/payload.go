// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"fmt"

	"github.com/hashicorp/raft"
)

// WithoutPayloads returns a view of log whose GetLog omits the data of commands. Raft never looks
// at that data. Its transport and its FSM, which do, must call LoadPayload.
//
// This is a workaround for hashicorp/raft limiting its queues by count and not by size. It reads up
// to 128 batches of committed entries ahead of the FSM, which would be gigabytes during a replay or
// while the FSM waits for a flush.
//
// Cost: an entry that is no longer cached is read from disk twice. Test:
// TestPayloadsAreLoadedOnDemand.
func WithoutPayloads(log LogStore) LogStore { return headerLog{log} }

type headerLog struct{ LogStore }

func (h headerLog) GetLog(index uint64, l *raft.Log) error {
	err := h.LogStore.GetLog(index, l)
	if err == nil && l.Type == raft.LogCommand {
		l.Data = nil
	}
	return err
}

// LoadPayload returns the data of l, which it reads from log if WithoutPayloads has omitted it. It
// fails if the entry has been truncated or overwritten since.
func LoadPayload(log raft.LogStore, l *raft.Log) ([]byte, error) {
	if l.Type != raft.LogCommand || l.Data != nil {
		return l.Data, nil
	}
	var stored raft.Log
	if err := log.GetLog(l.Index, &stored); err != nil {
		return nil, fmt.Errorf("read log entry %d: %w", l.Index, err)
	}
	if stored.Term != l.Term {
		return nil, fmt.Errorf("log entry %d of term %d was replaced in term %d", l.Index, l.Term, stored.Term)
	}
	return stored.Data, nil
}
