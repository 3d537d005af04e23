// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"cmp"
	"context"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/disk/blockspace"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

const volumeSizeInterval = time.Minute

// RetentionLimits returns the retention time and the size limit that the leader has replicated. The
// size is the one that fits this node's volume, and 0 means no limit. This node's own values stand in
// until the leader has recorded any.
func (m *Manager) RetentionLimits() (age time.Duration, bytes int64) {
	limits := withFlags(m.poller.ownValues(), m.poller.inheritance.get().Flags)
	age, bytes = limits.RetentionTime, limits.RetentionSize
	times := m.fsm.RetentionState().Times
	switch {
	case times.Local == expiry.Forever:
		age = 0
	case times.Known():
		age = times.Local
	}
	volume := m.Volume()
	if limits.RetentionPercentage > 0 {
		bytes = volume.Share(limits.RetentionPercentage)
	}
	bytes, _ = volume.Fit(bytes)
	return age, bytes
}

// Volume describes the file system of the data directory, at the largest size that it has had. It is
// only for use within this module.
func (m *Manager) Volume() blockspace.Volume { return m.volume.largest() }

// dataVolume measures the file system of the data directory. Safe for concurrent use.
type dataVolume struct {
	dir         string
	reserved    blockspace.Volume // Without a size.
	diskSpace   func(dir string) (free, total int64, err error)
	largestSize *blockspace.LargestSize
	failures    prometheus.Counter
}

func loadDataVolume(c Config) *dataVolume {
	v := &dataVolume{
		dir: c.Dir, reserved: blockspace.Volume{MinFree: c.MinFree, Log: c.NormalLogBytes}, diskSpace: c.DiskSpace, failures: c.VolumeFailures,
	}
	var err error
	v.largestSize, err = blockspace.LoadLargestSize(c.Dir)
	if err != nil {
		v.failures.Inc()
		c.Logger.Warn("Failed to read the recorded size of the volume; using its current size", "err", err)
	}
	return v
}

// largest describes the volume at the largest size that it has had.
func (v *dataVolume) largest() blockspace.Volume {
	volume := v.current()
	volume.Size = v.largestSize.Observe(volume.Size)
	return volume
}

func (v *dataVolume) current() blockspace.Volume {
	volume := v.reserved
	_, total, err := v.diskSpace(v.dir)
	if err == nil { // The disk monitor logs the error.
		volume.Size = total
	}
	return volume
}

// resolvePercentage makes a percentage in this node's vote refer to the largest size. It passes nil on.
func (v *dataVolume) resolvePercentage(configured func() Retention) func() Retention {
	if configured == nil {
		return nil
	}
	return func() Retention {
		r := configured()
		if r.Percentage > 0 {
			r.Size = cmp.Or(v.largest().Share(r.Percentage), r.Size)
		}
		return r
	}
}

// watchVolumeSize records the size of the volume, and warns if it has shrunk, until ctx is done.
func (m *Manager) watchVolumeSize(ctx context.Context) {
	var warned bool
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, timeutil.Until(volumeSizeInterval)) {
		current := m.volume.current()
		largest := m.volume.largestSize.Observe(current.Size)
		if err := m.volume.largestSize.Save(); err != nil {
			m.volume.failures.Inc()
			m.logger.Warn("Failed to record the size of the volume; will retry", "err", err)
		}
		_, limit := m.RetentionLimits()
		outgrown := current.Size < largest && !current.Holds(limit)
		if outgrown && !warned {
			m.logger.Warn("The volume has shrunk, so the disk can fill up before the retention size is reached; "+
				"free space in its pool or, to lower the limit and drop the oldest samples, delete the file and restart the node",
				"volume_bytes", current.Size, "largest_bytes", largest, "limit_bytes", limit, "file", filepath.Join(m.volume.dir, blockspace.SizeFile))
		}
		warned = outgrown
	}
}
