// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/internal/coordination/attribute"
)

// Retention is the local retention that a node is configured with. 0 means no limit.
type Retention struct {
	Time time.Duration
	// Size is the limit for the node's blocks in bytes.
	Size int64
	// Percentage is set if Size was computed as a share of the disk, in which case equally
	// configured nodes may have different sizes.
	Percentage float64
	// Policy is the hash of the node's retention policy. It is "none" if the policy file has no
	// rules, and "" if the node has no policy file.
	Policy string
	// DefaultRule is how long the policy keeps the series without a rule, or 0 if no rule is longer.
	DefaultRule time.Duration
	// UndoWindow is how long a shortened retention can be reverted without loss. 0 selects the
	// default of 72 hours, and a negative value disables the window.
	UndoWindow time.Duration
}

// RetentionVote is one voter's input to local retention. It is zero for an absent voter. The
// vote of a new node has the values in effect in place of those on which the node has no vote yet.
type RetentionVote struct {
	// Responded reports whether Report is valid.
	Responded bool
	Report    peers.Report
	// Known reports whether Retention and Bucket are valid. Releases before entry.LevelOwnership
	// report neither.
	Known     bool
	Retention Retention
	Bucket    bool
	// BucketRetention is only valid with Bucket. 0 means no limit.
	BucketRetention time.Duration
}

// SetDefaultRetention provides this node's vote if Config.Retention is nil. It must be called
// before Start.
func (n *Node) SetDefaultRetention(retention func() Retention) {
	if n.settingsPoller.retention == nil {
		n.settingsPoller.retention = retention
	}
}

// AgreedRetention polls the voters and returns the shortest age at which a majority of all voters
// would drop local samples. A voter that does not respond within a second, or whose release does
// not report its retention, counts as keeping everything. 0 means that nothing may be dropped by
// age right now; it does not imply that the configured retention has grown.
func (n *Node) AgreedRetention(ctx context.Context) time.Duration {
	return n.settingsPoller.poll(n.peers.Poll(ctx, n.raft.otherVoters()...)).Retention()
}

// RetentionVotes polls the voters for at most a second and returns one element per voter.
func (n *Node) RetentionVotes(ctx context.Context) []RetentionVote {
	reports := n.peers.Poll(ctx, n.raft.otherVoters()...)
	reports[n.id] = n.status.report(peers.PollRequest{})
	return n.settingsPoller.retentionVotes(n.raft.voters(), reports)
}

// CachedRetentionVotes is like RetentionVotes, but uses the reports of the last second instead of
// polling.
func (n *Node) CachedRetentionVotes() []RetentionVote {
	voters := n.raft.voters()
	return n.settingsPoller.retentionVotes(voters, n.peers.Fresh(voters))
}

func (s *settingsPoller) retentionVotes(voters []string, reports map[string]peers.Report) []RetentionVote {
	in := s.inheritance.get()
	votes := make([]RetentionVote, len(voters))
	for i, id := range voters {
		vote := &votes[i]
		vote.Report, vote.Responded = reports[id]
		// The vote stays unknown if the settings are not reported, stale or undecodable.
		if settings := attribute.Lookup(settingsAttr, reports, id); settings.State == attribute.Present {
			if id == s.id {
				settings.Value = s.ownValues() // A cached report may predate a reload.
			}
			v := s.voteOf(in, id, vote.Report, settings.Value)
			if !sameSizeLimit(v, settings.Value) {
				vote.Report = withInheritedSize(vote.Report, v)
			}
			vote.Known, vote.Bucket, vote.BucketRetention = true, v.Bucket, v.BucketRetention
			vote.Retention = Retention{
				Time: v.RetentionTime, Size: v.RetentionSize, Percentage: v.RetentionPercentage, Policy: v.RetentionPolicy,
				UndoWindow: v.UndoWindow,
			}
		}
	}
	return votes
}
