// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/island/trigger"
)

// A former leader often wins the election after a quorum loss, because its log is the longest. As
// the former island, it must also store its remaining scrapes, serve them to the rules and merge
// them. If it is short of CPU, the rules would lag for a minute while the other nodes are idle.

const (
	// backlogWindow is for how long after its election a leader looks for a backlog and a successor.
	backlogWindow = 10 * time.Second
	// minBacklog is the number of waiting scrapes that is more than a coincidence.
	minBacklog = 4
)

// handOverIfBacklogged transfers the leadership once, if scrapes wait for a CPU to reach the local
// store. The successor has no store, so it does not do the same.
func (i *Island) handOverIfBacklogged(term context.Context) {
	s := i.store.Load()
	if s == nil {
		return
	}
	successor := awaitSuccessor(term, s.cpus.Waiting, i.opts.Cluster.Roster.Members)
	if successor == "" {
		return
	}
	i.logger.Info("Transferring leadership because this node is busy with the scrapes of island mode", "to", successor)
	// A successful transfer ends the term before the call returns.
	err := i.opts.Cluster.Failover.TransferLeadership(term, successor)
	i.reportFailure(term, "Cannot transfer leadership after island mode; rules may lag until the island merge ends", err)
}

// awaitSuccessor returns a ready member without a local store, or "" if backlogWindow passes without
// one or without a backlog.
func awaitSuccessor(ctx context.Context, backlog func() int, members func() []cluster.Member) string {
	ctx, cancel := context.WithTimeout(ctx, backlogWindow)
	defer cancel()
	for largest := 0; ctx.Err() == nil; timeutil.Sleep(ctx, trigger.CheckInterval) {
		largest = max(largest, backlog())
		for _, m := range members() {
			status := protocol.IslandAttr.Get(m).Value
			if largest >= minBacklog && !m.Stale && status.Covers && !status.Store {
				return m.ID
			}
		}
	}
	return ""
}
