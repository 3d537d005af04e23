// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/cluster/settings"
)

// HeldUpgrade describes an upgrade that can still be undone, because the cluster has kept its log
// format level.
type HeldUpgrade = raftnode.HeldUpgrade

// HeldUpgrade returns nil unless all members support a higher level than the cluster uses.
func (n *Node) HeldUpgrade() *HeldUpgrade { return n.levels.Held() }

// Confirmation is the result of Node.ConfirmUpgrade.
type Confirmation = settings.Confirmation

// RetentionVote is one voter's input to local retention. It is zero for an absent voter. The
// vote of a new node has the values in effect in place of those on which the node has no vote yet.
type RetentionVote = settings.RetentionVote

// Retention is the local retention that a node is configured with. 0 means no limit.
type Retention = settings.Retention

// ApplySettings makes the leader poll the voters and run the leader tasks that depend on their
// configuration (LeaderTask.OnReload). It returns when the resulting changes are in effect on this
// node; a value that has no majority yet is not an error. Call it on any node after the result of
// Config.Settings or Config.Retention has changed. The default timeout is 10 s.
func (n *Node) ApplySettings(ctx context.Context) error { return n.settings.ApplySettings(ctx) }

// ExternalLabels returns the external labels in effect, given those of this node's configuration
// file. They are the same on all nodes; a single-node cluster uses its own file.
func (n *Node) ExternalLabels(own labels.Labels) labels.Labels {
	return n.settings.ExternalLabels(own)
}

// ConfirmUpgrade ends the undo window of an upgrade, and returns when the cluster uses the highest
// log format level. The error wraps ErrRejected if a member is down or is not upgraded.
func (n *Node) ConfirmUpgrade(ctx context.Context) (Confirmation, error) {
	return n.settings.ConfirmUpgrade(ctx)
}

// SetAbstention makes this node cast no vote on the cluster-wide settings while abstains returns true,
// because it has no configuration yet. It must be called before Start.
func (n *Node) SetAbstention(abstains func() bool) { n.settings.SetAbstention(abstains) }

// Agreement returns the registry through which the features of this node agree on their
// configuration with the other nodes.
func (n *Node) Agreement() *rollout.Registry { return n.settings.Agreement() }

// RetentionLimits returns the retention time and the size limit that the leader has replicated. The
// size is the one that fits this node's volume, and 0 means no limit. This node's own values stand in
// until the leader has recorded any.
func (n *Node) RetentionLimits() (age time.Duration, bytes int64) {
	return n.settings.RetentionLimits()
}

// Volume describes the file system of the data directory, at the largest size that it has had. It is
// only for use within this module.
func (n *Node) Volume() disk.Volume { return n.settings.Volume() }

// RetentionVotes polls the voters for at most a second and returns one element per voter.
func (n *Node) RetentionVotes(ctx context.Context) []RetentionVote {
	return n.settings.RetentionVotes(ctx)
}

// CachedRetentionVotes is like RetentionVotes, but uses the reports of the last second instead of
// polling.
func (n *Node) CachedRetentionVotes() []RetentionVote {
	return n.settings.CachedRetentionVotes()
}

var _ rollout.Provider = (*Node)(nil)

// SettingsWarnings returns one sentence for each setting in which a member's configuration differs
// from the cluster-wide value, and for each flag that differs between the members but should not.
// The members are those that Node.Nodes returns.
func SettingsWarnings(members []peers.Status) (warnings []string) { return settings.Warnings(members) }

// RetentionWarnings is like SettingsWarnings, for the settings that decide how long samples are kept.
func RetentionWarnings(members []peers.Status) []string { return settings.RetentionWarnings(members) }
