// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"context"
	"errors"

	"github.com/deucaliondb/deucalion/cluster/diskspace"
	"github.com/deucaliondb/deucalion/cluster/internal/disk/reserve"
	"github.com/deucaliondb/deucalion/internal/util/liblog"
	"github.com/deucaliondb/deucalion/internal/util/tick"
)

// DiskShortage reports whether the cluster rejects new samples, including scrapes and the results of
// rules, because no quorum has enough free disk space. It does not block.
func (n *Node) DiskShortage() bool { return n.disk.Shortage() }

// DiskWarning returns a sentence that names what occupies this node's disk, or "" unless it is low.
func (n *Node) DiskWarning() string {
	if n.disk.Level() == diskspace.OK {
		return ""
	}
	return "The disk of this node has fallen below --storage.min-free. In use: " + cmp.Or(n.diskUsageSummary(), "not measured yet") + "."
}

func (n *Node) space() reserve.Space {
	s := reserve.Of(n.disk)
	s.MinFree = n.cfg.MinFree
	if s.Level == diskspace.Critical {
		s.Preallocated = n.log.Preallocated()
	}
	return s
}

// lowFollowers returns the last log index of each follower whose disk is low, if this node leads.
func (r *reclaimer) lowFollowers() map[string]uint64 {
	if r.raft.get() == nil || !r.raft.isLeader() {
		return nil
	}
	positions := map[string]uint64{}
	for id, report := range r.peers.Fresh(r.raft.otherMembers()) {
		if report.Disk != "" {
			positions[id] = report.LastIndex
		}
	}
	return positions
}

// trimLog gives up the parts of the log that would fill the disk, or that keep a full disk from
// freeing itself, until ctx is done.
func (n *Node) trimLog(ctx context.Context) {
	var before map[string]uint64
	var limiter liblog.Limiter
	for ; ctx.Err() == nil; Sleep(ctx, tick.Until(reclaimInterval)) {
		mayBeCorrupt := n.fsm.Err() != nil || n.fsm.Corruption() != nil
		if mayBeCorrupt || n.recovery.Active() || n.life.isStopped() {
			continue
		}
		now := n.reclaimer.lowFollowers()
		err := errors.Join(n.offerSnapshot(before, now), n.trimUnaffordableLog(), n.freeOwnLog())
		before = now
		if err == nil {
			continue
		}
		n.metrics.reclaimFailures.Inc()
		if limiter.Allow("trim") {
			n.logger.Warn("Failed to shorten the Raft log for a full disk; will retry", "err", err)
		}
	}
}

// offerSnapshot makes Raft offer a snapshot to the low followers that have stopped replicating, by
// truncating the log past their position as soon as the retained snapshots allow it. In the log, the
// entries that would free their disks come after samples for which they have no space.
func (n *Node) offerSnapshot(before, now map[string]uint64) error {
	for id, last := range now {
		stalled := last == before[id]
		needsSnapshot := stalled && last < n.snapshots.Oldest()
		if !needsSnapshot || n.space().Exhausted() {
			continue
		}
		if _, err := n.reclaimer.truncateBefore(last + 1); err != nil {
			return err
		}
	}
	return nil
}

// freeOwnLog frees the space that the log can spare if little else is left, because the snapshot that
// releases expired blocks needs some.
func (n *Node) freeOwnLog() error {
	if !n.space().NeedsLogSpace() {
		return nil
	}
	if err := n.log.ReleasePreallocated(); err != nil {
		return err
	}
	// A truncation writes the log's metadata, and its failure would stop the node.
	if n.space().Exhausted() {
		return nil
	}
	_, err := n.reclaimer.truncateBefore(n.snapshots.Oldest())
	return err
}
