// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"cmp"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/raftlog"
)

const (
	// BatchEntries is the maximum number of entries in one AppendEntries request, one write to the
	// leader's log, and one batch for the FSM. It is the highest value that Raft allows, because only
	// one request per follower is in flight.
	BatchEntries = 1024

	// The range of the limit on the bytes in one request. A single larger entry is sent on its own.
	minBatchBytes = 256 << 10
	maxBatchBytes = 8 << 20
)

// batchLimits sizes the AppendEntries requests to each follower by the throughput of its link. A
// request that misses its deadline is sent again from the start, so a fixed limit would either
// waste a fast link or never get through a slow one.
type batchLimits struct {
	target time.Duration // How long a full request should take.

	mu    sync.Mutex // Protects bytes.
	bytes map[raft.ServerID]int
}

func (b *batchLimits) get(id raft.ServerID) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return cmp.Or(b.bytes[id], minBatchBytes)
}

// rejected limits the requests to one entry each until the follower accepts one, like the probe state
// of etcd's Raft. Raft steps back over the uncommitted entries of a former leader one request at a
// time, and a full batch in each would keep both nodes busy. Larger steps are unsafe, because a
// follower commits up to its own last entry after any request that matches its log.
func (b *batchLimits) rejected(id raft.ServerID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.bytes[id] = 1
}

// observe adjusts the limit after a request with size bytes of entries. A request that was neither
// full nor slow says nothing about the throughput.
func (b *batchLimits) observe(id raft.ServerID, size int, full bool, took time.Duration, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case err != nil:
		delete(b.bytes, id)
	case full || took > b.target || b.bytes[id] == 1:
		bytesPerSecond := float64(size) / max(took, time.Millisecond).Seconds()
		b.bytes[id] = int(min(max(bytesPerSecond*b.target.Seconds(), minBatchBytes), maxBatchBytes))
	}
}

// loadBatch loads the payloads of args.Entries, and drops the entries that exceed limit. Raft resumes
// after the last entry that remains. full reports whether any entry was dropped.
func (t Transport) loadBatch(args *raft.AppendEntriesRequest, limit int) (size int, full bool, err error) {
	for i, e := range args.Entries {
		if t.log != nil {
			if e.Data, err = raftlog.LoadPayload(t.log, e); err != nil {
				return 0, false, err
			}
		}
		if i > 0 && size+len(e.Data) > limit {
			args.Entries = args.Entries[:i]
			return size, true, nil
		}
		size += len(e.Data)
	}
	return size, false, nil
}
