// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/disk/blockspace"
	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// SetAbstention makes this node cast no vote on the cluster-wide settings while abstains returns true,
// because it has no configuration yet. It must be called before Start.
func (m *Manager) SetAbstention(abstains func() bool) { m.poller.abstention = abstains }

// poller collects the voters' votes on the cluster-wide settings. A node's vote is the
// value that it is configured with, unless it inherits another one.
type poller struct {
	id        string // The ID of this node.
	raft      *raftnode.Raft
	fsm       *fsm.FSM
	peers     *peers.Table
	freshness *flow.Freshness

	volume      func() blockspace.Volume
	directoryID string
	inheritance *inheritanceCache

	configured func() entry.Settings // cluster.Config.Settings. May be nil.
	retention  func() Retention      // cluster.Config.Retention. May be nil.
	abstention func() bool           // Set by Manager.SetAbstention. May be nil.
}

// votes reports whether this node's own values count.
func (s *poller) votes() bool { return s.abstention == nil || !s.abstention() }

// hasOwnSettings reports whether this node is configured with any of the replicated settings.
func (s *poller) hasOwnSettings() bool { return s.configured != nil }

// ownSettings returns the replicated settings as this node is configured. A node without
// cluster.Config.Settings accepts those in effect.
func (s *poller) ownSettings() entry.Settings {
	if s.configured == nil {
		return s.fsm.Settings()
	}
	return s.configured()
}

// ownValues returns the cluster-wide settings as this node is configured.
func (s *poller) ownValues() protocol.Settings {
	v := withSettings(protocol.Settings{ExemplarCapacity: s.fsm.ExemplarCapacity()}, s.ownSettings())
	v.OutOfOrderWindow = v.OutOfOrderWindow.Truncate(time.Millisecond)
	if s.retention != nil {
		r := s.retention()
		v.RetentionTime, v.RetentionSize, v.RetentionPercentage, v.RetentionPolicy = r.Time, r.Size, r.Percentage, r.Policy
		v.UndoWindow = r.UndoWindow
		if v.Bucket {
			v.BucketDefaultRule = r.DefaultRule
		} else {
			v.DefaultRule = r.DefaultRule
		}
	}
	return v
}

// ownLabels returns the value of protocol.ExternalLabelsAttr. A node that abstains reports the
// labels in effect.
func (s *poller) ownLabels() (_ labels.Labels, known bool) {
	if s.votes() {
		return s.ownSettings().ExternalLabels, true
	}
	inEffect := s.fsm.Settings()
	return inEffect.ExternalLabels, inEffect.ClusterID != ""
}

// cachedReports returns the reports that the other members have sent within the last second.
func (s *poller) cachedReports() map[string]peers.Report {
	return s.peers.Fresh(s.raft.OtherMembers())
}

// poll collects the votes from fresh reports of the other nodes. This node's vote comes first.
func (s *poller) poll(fresh map[string]peers.Report) Poll {
	return s.pollUnder(s.inheritance.get(), fresh)
}

// pollUnder is like poll, under an inheritance that need not be committed.
func (s *poller) pollUnder(in Inheritance, fresh map[string]peers.Report) Poll {
	voters := s.raft.Voters()
	p := Poll{Voters: len(voters), RetentionPolicy: s.fsm.RetentionPolicy().Hash(), Times: s.fsm.RetentionState().Times, Flags: in.Flags}
	addLabels := func(voter rollout.InheritingVoter, own labels.Labels) {
		p.Labels = append(p.Labels, own)
		p.LabelVotes = append(p.LabelVotes, in.LabelVote(voter, own, s.fsm.Settings().ExternalLabels))
	}
	// A voter without labels of its own counts toward the quorum, and supports those in effect.
	addAbstention := func() {
		inEffect := s.fsm.Settings().ExternalLabels
		p.Labels, p.LabelVotes = append(p.Labels, inEffect), append(p.LabelVotes, inEffect)
	}
	switch {
	case !slices.Contains(voters, s.id):
	case !s.votes() && s.fsm.Settings().ClusterID != "": // A new cluster needs first settings.
		addAbstention()
	default:
		p.Values = append(p.Values, s.ownVote(in, s.ownValues()))
		addLabels(s.self(), s.ownSettings().ExternalLabels)
	}
	for _, id := range voters {
		if id == s.id {
			continue
		}
		own := attribute.Lookup(protocol.SettingsAttr, fresh, id)
		switch own.State {
		case attribute.Present:
			addLabels(voterOf(id, fresh[id]), reportedLabels(fresh[id]))
			p.Values = append(p.Values, s.voteOf(in, id, fresh[id], own.Value))
		case attribute.NotReported:
			addAbstention()
		case attribute.Undecodable: // The voter counts as responding, but supports no value.
			addLabels(voterOf(id, fresh[id]), reportedLabels(fresh[id]))
		case attribute.Stale:
			last, _ := s.peers.Within(id, raftnode.RestartGrace)
			previous := protocol.SettingsAttr.Get(last)
			if previous.State == attribute.Present {
				p.Restarting = append(p.Restarting, s.voteOf(in, id, last, previous.Value))
			}
		}
	}
	return p
}

func (s *poller) self() rollout.InheritingVoter {
	return rollout.InheritingVoter{ID: s.id, Directory: s.directoryID}
}

// ownVote returns this node's vote, given its own values.
func (s *poller) ownVote(in Inheritance, own protocol.Settings) protocol.Settings {
	vote := in.Vote(s.self(), own)
	if vote.RetentionPercentage > 0 && !sameSizeLimit(own, vote) {
		vote.RetentionSize = s.volume().Share(vote.RetentionPercentage)
	}
	return vote
}

// voteOf returns the vote of the sender of r, given its own values.
func (s *poller) voteOf(in Inheritance, id string, r peers.Report, own protocol.Settings) protocol.Settings {
	vote := in.Vote(voterOf(id, r), own)
	if vote.RetentionPercentage > 0 && !sameSizeLimit(own, vote) {
		size, measured := measurementFor(vote, r)
		if !measured { // The sender is still catching up. This node's disk stands in for its own.
			size.Bytes = s.volume().Share(vote.RetentionPercentage)
		}
		vote.RetentionSize = size.Bytes
	}
	return vote
}

// reportedLabels returns a node's external labels. They count as empty if they are not reported or
// are undecodable.
func reportedLabels(r peers.Report) labels.Labels {
	return protocol.ExternalLabelsAttr.Get(r).Or(labels.EmptyLabels())
}
