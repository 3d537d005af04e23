// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// maxRestartTime is how long after the start of its graceful shutdown a node is expected back. It
// matches the alert DeucalionNodeDown.
const maxRestartTime = 2 * time.Minute

// restart is the latest graceful restart of a node. The times are zero if there was none.
type restart struct {
	run       string // The run that has announced its shutdown.
	stoppedAt time.Time
	startedAt time.Time // When a later run first reported. Zero until then.
}

// observe takes the process in each new report of the node.
func (r *restart) observe(p protocol.Process) {
	switch {
	case p.Run == r.run:
	case p.Stopping:
		*r = restart{run: p.Run, stoppedAt: time.Now()}
	case !r.stoppedAt.IsZero() && r.startedAt.IsZero():
		r.startedAt = time.Now()
	}
}

// Restarting reports whether node id has announced its shutdown and is not overdue, or has returned
// less than settle ago. For the local node, every start counts. Failed connections are then
// expected, and no reason to warn an operator.
func (t *Table) Restarting(id string, settle time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if id == t.opts.ID && time.Since(t.createdAt) < settle {
		return true
	}
	r := t.memberLocked(id).restart
	if r.startedAt.IsZero() {
		return time.Since(r.stoppedAt) < maxRestartTime
	}
	return time.Since(r.startedAt) < settle
}
