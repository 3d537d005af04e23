// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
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
	// Known reports whether Retention and Bucket are valid. A voter that abstains reports neither.
	Known     bool
	Retention Retention
	Bucket    bool
	// BucketRetention is only valid with Bucket. 0 means no limit.
	BucketRetention time.Duration
}

// RetentionVotes polls the voters for at most a second and returns one element per voter.
func (m *Manager) RetentionVotes(ctx context.Context) []RetentionVote {
	reports := m.peers.Poll(ctx, m.raft.OtherVoters()...)
	reports[m.id] = m.status.Report(protocol.PollRequest{})
	return m.poller.retentionVotes(m.raft.Voters(), reports)
}

// CachedRetentionVotes is like RetentionVotes, but uses the reports of the last second instead of
// polling.
func (m *Manager) CachedRetentionVotes() []RetentionVote {
	voters := m.raft.Voters()
	return m.poller.retentionVotes(voters, m.peers.Fresh(voters))
}

func (s *poller) retentionVotes(voters []string, reports map[string]peers.Report) []RetentionVote {
	in := s.inheritance.get()
	votes := make([]RetentionVote, len(voters))
	for i, id := range voters {
		vote := &votes[i]
		vote.Report, vote.Responded = reports[id]
		// The vote stays unknown if the settings are not reported, stale or undecodable.
		own := attribute.Lookup(protocol.SettingsAttr, reports, id)
		if own.State == attribute.Present {
			if id == s.id {
				own.Value = s.ownValues() // A cached report may predate a reload.
			}
			v := s.voteOf(in, id, vote.Report, own.Value)
			if !sameSizeLimit(v, own.Value) {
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
