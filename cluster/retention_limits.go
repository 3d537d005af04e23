// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"time"

	"github.com/deucaliondb/deucalion/cluster/internal/disk/blockspace"
	"github.com/deucaliondb/deucalion/cluster/internal/settingsvote"
	"github.com/deucaliondb/deucalion/internal/lifecycle/expiry"
)

// RetentionLimits returns the retention time and the size limit that the leader has replicated. The
// size is the one that fits this node's volume, and 0 means no limit. This node's own values stand in
// until the leader has recorded any.
func (n *Node) RetentionLimits() (age time.Duration, bytes int64) {
	limits := settingsvote.WithFlags(n.settingsPoller.ownValues(), n.settingsPoller.inheritance.get().Flags)
	age, bytes = limits.RetentionTime, limits.RetentionSize
	times := n.fsm.RetentionState().Times
	switch {
	case times.Local == expiry.Forever:
		age = 0
	case times.Known():
		age = times.Local
	}
	volume := n.Volume()
	if limits.RetentionPercentage > 0 {
		bytes = volume.Share(limits.RetentionPercentage)
	}
	bytes, _ = volume.Fit(bytes)
	return age, bytes
}

// Volume describes the file system of the data directory. It is only for use within this module.
func (n *Node) Volume() blockspace.Volume {
	// The first and the last segment take their full size, however few entries they hold.
	log := n.cfg.TrailingLogBytes + n.cfg.SnapshotLogBytes + 2*int64(n.cfg.LogSegmentBytes)
	v := blockspace.Volume{MinFree: n.cfg.MinFree, Log: log}
	_, total, err := n.cfg.Hooks.Room(n.cfg.Dir)
	if err == nil { // The disk monitor logs the error.
		v.Size = total
	}
	return v
}
