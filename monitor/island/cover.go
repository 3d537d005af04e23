// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/rules"
)

// watchCover copies the rule state of the island that covers for this node, because it may crash.
func (i *Island) watchCover() {
	every, _ := i.opts.heartbeatTiming()
	for ctx := i.ctx; ctx.Err() == nil; timeutil.Sleep(ctx, timeutil.Until(every)) {
		if time.Since(i.opts.Cluster.Roster.LastLeaderContact()) < every && !i.shortage() {
			i.peerState.Store(nil)
		} else if i.active.Load() == nil {
			state, err := i.fetchRuleState(ctx, peersWhere(i.opts.Cluster.Roster.Members(), protocol.IslandStatus.IsIsland))
			i.reportFailure(ctx, "Cannot copy the rule state of an island, will retry", err)
			if len(state) > 0 {
				i.peerState.Store(&state)
			}
		}
	}
}

// inheritRuleState adds the alerts of earlier islands to s, so that they do not start over. It
// reports whether there was such an island.
func (i *Island) inheritRuleState(s *store) bool {
	inherited := i.peerState.Swap(nil)
	if inherited != nil {
		merged, err := rules.MergeStates(i.ruleState(), *inherited)
		i.reportFailure(i.ctx, "Cannot merge the rule state of an island; some alerts may start over", err)
		s.put(merged)
	}
	return inherited != nil
}
