// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"cmp"
	"context"
	"errors"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/internal/logging"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// DiskWarning returns a sentence that names what occupies this node's disk, or "" unless it is low.
func (m *Manager) DiskWarning() string {
	if m.disk.Level() == disk.OK {
		return ""
	}
	return "The disk of this node has fallen below --storage.min-free. In use: " + cmp.Or(m.reclaimer.usage.list().String(), "not measured yet") + "."
}

// lowFollowers returns the last log index of each follower whose disk is low, if this node leads.
func (r *reclaimer) lowFollowers() map[string]uint64 {
	if r.raft.Get() == nil || !r.raft.IsLeader() {
		return nil
	}
	positions := map[string]uint64{}
	for id, report := range r.peers.Fresh(r.raft.OtherMembers()) {
		if report.Disk != "" {
			positions[id] = report.LastIndex
		}
	}
	return positions
}

// trimLog gives up the parts of the log that keep a full disk from freeing itself, until ctx is done.
func (m *Manager) trimLog(ctx context.Context) {
	var before map[string]uint64
	var limiter logging.Limiter
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, timeutil.Until(reclaimInterval)) {
		if m.log.mayBeOnlyCopy() || m.recovery.Active() || m.life.IsStopped() {
			continue
		}
		now := m.reclaimer.lowFollowers()
		err := errors.Join(m.log.offerSnapshot(before, now), m.log.freeOwnLog())
		before = now
		if err == nil {
			continue
		}
		m.reclaimer.failures.Inc()
		if limiter.Allow("trim") {
			m.logger.Warn("Failed to shorten the Raft log for a full disk; will retry", "err", err)
		}
	}
}
