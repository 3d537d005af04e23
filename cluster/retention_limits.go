// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"context"
	"path/filepath"
	"time"

	"github.com/deucaliondb/deucalion/cluster/internal/disk/blockspace"
	"github.com/deucaliondb/deucalion/cluster/internal/settingsvote"
	"github.com/deucaliondb/deucalion/internal/lifecycle/expiry"
	"github.com/deucaliondb/deucalion/internal/util/tick"
)

const volumeSizeInterval = time.Minute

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

// Volume describes the file system of the data directory, at the largest size that it has had. It is
// only for use within this module.
func (n *Node) Volume() blockspace.Volume {
	v := n.currentVolume()
	v.Size = n.largestSize.Observe(v.Size)
	return v
}

func (n *Node) currentVolume() blockspace.Volume {
	v := blockspace.Volume{MinFree: n.cfg.MinFree, Log: n.cfg.normalLogBytes()}
	_, total, err := n.cfg.Hooks.Room(n.cfg.Dir)
	if err == nil { // The disk monitor logs the error.
		v.Size = total
	}
	return v
}

// loadVolumeSize must be called before the first call to Volume. It makes a percentage in this
// node's vote refer to the same size.
func (n *Node) loadVolumeSize() {
	var err error
	n.largestSize, err = blockspace.LoadLargestSize(n.cfg.Dir)
	if err != nil {
		n.metrics.usageFailures.Inc()
		n.logger.Warn("Failed to read the recorded size of the volume; using its current size", "err", err)
	}
	configured := n.cfg.Retention
	if configured == nil {
		return
	}
	n.cfg.Retention = func() Retention {
		r := configured()
		if r.Percentage > 0 {
			r.Size = cmp.Or(n.Volume().Share(r.Percentage), r.Size)
		}
		return r
	}
}

// watchVolumeSize records the size of the volume, and warns if it has shrunk, until ctx is done.
func (n *Node) watchVolumeSize(ctx context.Context) {
	var warned bool
	for ; ctx.Err() == nil; Sleep(ctx, tick.Until(volumeSizeInterval)) {
		current := n.currentVolume()
		largest := n.largestSize.Observe(current.Size)
		if err := n.largestSize.Save(); err != nil {
			n.metrics.usageFailures.Inc()
			n.logger.Warn("Failed to record the size of the volume; will retry", "err", err)
		}
		_, limit := n.RetentionLimits()
		outgrown := current.Size < largest && !current.Holds(limit)
		if outgrown && !warned {
			n.logger.Warn("The volume has shrunk, so the disk can fill up before the retention size is reached; "+
				"free space in its pool or, to lower the limit and drop the oldest samples, delete the file and restart the node",
				"volume_bytes", current.Size, "largest_bytes", largest, "limit_bytes", limit, "file", filepath.Join(n.cfg.Dir, blockspace.SizeFile))
		}
		warned = outgrown
	}
}
