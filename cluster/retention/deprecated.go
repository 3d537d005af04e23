// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"log/slog"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/internal/settingsvote"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/lifecycle/expiry"
	"github.com/prometheus/client_golang/prometheus"
)

// Needed is the former name of [OldestNotUploaded].
//
// Deprecated: Use OldestNotUploaded.
type Needed = OldestNotUploaded

// Keep is the former name of [Register].
//
// Deprecated: Use Register.
func Keep(n *cluster.Node, f *fsm.FSM, limits Limits, needed OldestNotUploaded, logger *slog.Logger, reg prometheus.Registerer) {
	Register(n, f, limits, needed, logger, reg)
}

// InEffect returns the retention times and the size limit that the leader would derive from the given
// state and votes. Without a quorum, it returns the recorded times, which may be unknown, and ok is
// false.
//
// Deprecated: Read the replicated result from cluster.Node.RetentionLimits.
func InEffect(s expiry.State, all []cluster.RetentionVote) (t expiry.Times, size int64, ok bool) {
	agreed := votes(all).settings()
	t, _ = agreed.Times(s.Times, s.Policy)
	if agreed.Size.AtMost != settingsvote.Unlimited {
		size = agreed.Size.AtMost
	}
	return t, size, agreed.Size.HasQuorum
}
