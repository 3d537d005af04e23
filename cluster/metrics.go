// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// registerGauges registers the gauges that read the node's state when they are collected.
func (n *Node) registerGauges(reg prometheus.Registerer) {
	if reg != nil {
		reg.MustRegister(n.Maintenance.Usage())
	}
	f := promauto.With(reg)
	gauge := func(name, help string, fn func() float64) {
		f.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, fn)
	}
	boolGauge := func(name, help string, fn func() bool) {
		gauge(name, help, func() float64 {
			if fn() {
				return 1
			}
			return 0
		})
	}
	boolGauge("deucalion_raft_is_leader", "1 if this node is the leader.", n.Roster.IsLeader)
	boolGauge("deucalion_raft_has_leader", "1 if this node knows a leader.", func() bool { _, ok := n.Roster.Leader(); return ok })
	gauge("deucalion_raft_term", "Current Raft term.", func() float64 { return float64(n.raft.Term()) })
	gauge("deucalion_raft_commit_index", "Raft commit index as known to this node.", func() float64 { return float64(n.raft.CommitIndex()) })
	gauge("deucalion_raft_applied_index", "Index of the last applied log entry. The same as deucalion_fsm_applied_index.",
		func() float64 { return float64(n.appliedIndex()) })
	gauge("deucalion_raft_first_log_index", "First index in this node's log. A follower that needs an earlier entry must catch up from a snapshot.",
		func() float64 { return float64(n.Log.FirstLogIndex()) })
	gauge("deucalion_raft_last_log_index", "Last index in this node's log.", func() float64 { return float64(n.raft.Get().LastIndex()) })
	gauge("deucalion_raft_log_size_bytes", "Size on disk of the Raft log and the stable store (term and vote).",
		func() float64 { return float64(n.log.Stores().DiskBytes()) })
	gauge("deucalion_raft_snapshot_index", "Index of the newest Raft snapshot. Later log entries are replayed after a crash.",
		func() float64 { index, _ := n.snapshots.Newest(); return float64(index) })
	gauge("deucalion_raft_snapshot_age_seconds", "Age of the newest Raft snapshot, or 0 if there is none.", func() float64 {
		t := n.snapshots.NewestTime()
		if t.IsZero() {
			return 0
		}
		return time.Since(t).Seconds()
	})
	gauge("deucalion_cluster_proposal_inflight_limit_bytes", "Limit for deucalion_cluster_proposal_inflight_bytes. Writes beyond it are rejected with 503.",
		func() float64 { return float64(n.cfg.MaxInFlightBytes) })
	gauge("deucalion_raft_voters", "Number of voters in the Raft configuration.", func() float64 { return float64(len(n.Roster.Voters())) })
	gauge("deucalion_raft_voters_heard", "Voters that responded within the election timeout, including this node. Without a quorum, the node is not ready.",
		func() float64 { return float64(n.Roster.quorum().Reachable) })
	gauge("deucalion_raft_failure_tolerance", "Number of reachable voters that can fail before the cluster loses its quorum.",
		func() float64 { return float64(n.Roster.quorum().FailureTolerance) })
	gauge("deucalion_cluster_format_level", "Log format level that the cluster uses.",
		func() float64 { return float64(n.fsm.Settings().MinVersion) })
	gauge("deucalion_cluster_format_level_held_until_timestamp_seconds",
		"Time until which the log format level is held so that an upgrade can be undone, or 0 if it is not held.",
		func() float64 {
			held := n.Levels.Held()
			if held != nil {
				return float64(held.Until.Unix())
			}
			return 0
		})
	gauge("deucalion_cluster_staleness_seconds", "Upper bound on how far this node is behind the leader, or +Inf if unknown.", n.freshness.Seconds)
	gauge("deucalion_cluster_progress_age_seconds",
		"Time since this node last knew of a leader that had a quorum and committed its entries, or since the node started.",
		func() float64 { return min(time.Since(n.progress.LastSeen()), time.Since(n.started)).Seconds() })
	boolGauge("deucalion_cluster_fsm_failed", "1 if the state machine has stopped after an error. The same as deucalion_fsm_failed.",
		func() bool { return n.fsm.Err() != nil })
	boolGauge("deucalion_cluster_recovering", "1 while this node does not vote because it lost its Raft log or its recorded vote.", n.recovery.Active)
	gauge("deucalion_storage_free_bytes", "Free space on the disk of the data directory, or 0 if it is not monitored.",
		func() float64 { return float64(n.Disk.Free()) })
	gauge("deucalion_disk_pinned_bytes", "Size of the replaced and expired blocks that Raft snapshots and imports still keep on disk.",
		func() float64 { return float64(n.Maintenance.PinnedBytes()) })
	gauge("deucalion_storage_disk_low", "1 if the disk is nearly full, 2 if it is so full that this node has stopped replicating samples.",
		func() float64 { return float64(n.Disk.Level()) })
	gauge("deucalion_cluster_clock_offset_seconds",
		"How far this node's clock is ahead of the time that the nodes agree on. Beyond 10 s in either direction, the node is not ready.",
		func() float64 { return n.Clock.Offset().Seconds() })
	gauge("deucalion_cluster_connections", "Open incoming connections on the cluster port, including those from this node itself.",
		func() float64 { return float64(n.network.Listener().Connections()) })
}
