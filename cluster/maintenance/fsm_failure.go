// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"context"
	"errors"
	"time"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// leadershipCheckInterval is how often voteWithoutLeading checks whether the node was elected
// anyway.
const leadershipCheckInterval = 200 * time.Millisecond

// watchFSM shuts Raft down when the FSM fails, so that the node neither acknowledges entries nor
// leads. The process usually keeps running, so that an operator can inspect it and Ready reports
// the cause. A node that is waiting to repair corrupt data keeps voting.
func (m *Manager) watchFSM(ctx context.Context) {
	select {
	case <-ctx.Done():
		return
	case <-m.fsm.Failed():
	}
	err := m.fsm.Err()
	mustExit := errors.Is(err, entry.ErrNewer) || // The binary is too old; there is nothing to inspect.
		errors.Is(err, durable.ErrWrite) || // Treated like a failed write to the log.
		durable.IsSystemError(err) // An OS error, such as too many open files, which a restart may fix.
	if m.fsm.Corruption() != nil && !mustExit {
		m.voteWithoutLeading(ctx)
		if ctx.Err() != nil {
			return
		}
	}
	m.logger.Error("The state machine has stopped; this node no longer takes part in Raft", "err", err)
	m.raft.Shutdown()
	if mustExit {
		m.life.Fatal(durable.WithAdvice(err, m.dir))
	}
	// Raft closes its transport only when the shutdown future is awaited, and MarkStopped releases
	// the futures that Raft abandons. Without both, every message from another node would leak a
	// connection and a goroutine for as long as the process runs.
	if m.raft.Await(ctx, m.raft.Shutdown()) == nil {
		m.raft.MarkStopped()
	}
}

// voteWithoutLeading keeps a node in Raft while its corrupt state waits for repair. Its log is
// intact, and the others may need its vote: nodes repair themselves one at a time, and the first
// one can only get its data from a leader, which needs a quorum. The node does not stand for
// election. The method returns if votes that were already in flight elect it anyway, or when ctx is
// done.
func (m *Manager) voteWithoutLeading(ctx context.Context) {
	for ctx.Err() == nil && !m.raft.IsLeader() {
		m.recovery.Yield(time.Now().Add(time.Minute))
		timeutil.Sleep(ctx, leadershipCheckInterval)
	}
}
