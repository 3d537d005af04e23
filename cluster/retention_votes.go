// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"

	"github.com/deucaliondb/deucalion/cluster/internal/agreement"
	"github.com/deucaliondb/deucalion/cluster/peers"
)

// RetentionVote is one voter's input to local retention. It is zero for an absent voter.
type RetentionVote struct {
	// Responded reports whether Report is valid.
	Responded bool
	Report    peers.Report
	// Known reports whether Retention and Bucket are valid. Releases before entry.LevelOwnership
	// report neither.
	Known     bool
	Retention Retention
	Bucket    bool
}

// SetDefaultRetention sets Config.Retention if it is nil. It must be called before Start.
func (n *Node) SetDefaultRetention(retention func() Retention) {
	if n.cfg.Retention == nil {
		n.cfg.Retention = retention
	}
}

// RetentionVotes polls the voters for at most a second and returns one element per voter.
func (n *Node) RetentionVotes(ctx context.Context) []RetentionVote {
	reports := n.table.Ask(ctx, n.otherVoters()...)
	if own, err := n.report(ctx, peers.Question{}); err == nil {
		reports[n.id] = own
	}
	return retentionVotes(n.Voters(), reports)
}

// CachedRetentionVotes is like RetentionVotes, but uses the reports of the last second instead of
// polling.
func (n *Node) CachedRetentionVotes() []RetentionVote {
	voters := n.Voters()
	return retentionVotes(voters, n.table.Fresh(voters))
}

func retentionVotes(voters []string, reports map[string]peers.Report) []RetentionVote {
	votes := make([]RetentionVote, len(voters))
	for i, id := range voters {
		vote := &votes[i]
		vote.Report, vote.Responded = reports[id]
		var v agreement.Values
		if vote.Known = vote.Report.Hear(attrSettings, &v); vote.Known {
			vote.Retention = Retention{Time: v.RetentionTime, Size: v.RetentionSize, Percentage: v.RetentionPercentage}
			vote.Bucket = v.Bucket
		}
	}
	return votes
}

// RunDuty runs the named duty ahead of its schedule and waits for it. ctx must end with this node's
// leadership, as that of WhileLeading does. A failure is logged and counted by the run that follows.
func (n *Node) RunDuty(ctx context.Context, name string) {
	for _, d := range n.duties {
		if d.Name != name {
			continue
		}
		done := make(chan error, 1)
		select {
		case d.asked <- done:
			<-done
		case <-ctx.Done():
		}
	}
}
