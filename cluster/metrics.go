// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/cluster/internal/agreement"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// partSnapshot is how a snapshot that was set aside is counted beside the parts of raftlog.
const partSnapshot = "snapshot"

// metrics of a node. Gauges that are read from live state are registered by registerGauges.
type metrics struct {
	fatal         prometheus.Counter
	snapshots     *prometheus.CounterVec
	snapshotTime  prometheus.Histogram
	snapshotSent  prometheus.Counter
	installs      prometheus.Counter
	proposals     *prometheus.CounterVec
	retries       prometheus.Counter
	proposeTime   prometheus.Histogram
	inflight      prometheus.Gauge
	forwarding    prometheus.Gauge
	readRounds    *prometheus.CounterVec
	readTime      prometheus.Histogram
	leaderChanges prometheus.Counter
	transfers     *prometheus.CounterVec
	dutyFailures  *prometheus.CounterVec
	heals         *prometheus.CounterVec

	decodeFailures *prometheus.CounterVec
	refusedConns   prometheus.Counter
	badCredentials prometheus.Gauge
	settingDiffers *prometheus.GaugeVec
}

func newMetrics(reg prometheus.Registerer) *metrics {
	f := promauto.With(reg)
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	// An alert on a rate needs the zero before the first failure.
	vec := func(name, help, label string, values ...string) *prometheus.CounterVec {
		v := f.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{label})
		for _, x := range values {
			v.WithLabelValues(x)
		}
		return v
	}
	seconds := func(name, help string, from, factor float64, count int) prometheus.Histogram {
		return f.NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: prometheus.ExponentialBuckets(from, factor, count)})
	}
	gauge := func(name, help string) prometheus.Gauge {
		return f.NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
	}
	settingDiffers := f.NewGaugeVec(prometheus.GaugeOpts{
		Name: "deucalion_cluster_setting_differs",
		Help: "1 if this node is configured with another value for a cluster-wide setting than the one in effect.",
	}, []string{"setting"})
	for _, name := range agreement.Names {
		settingDiffers.WithLabelValues(name)
	}
	return &metrics{
		fatal:         counter("deucalion_cluster_fatal_errors_total", "Errors after which the process must exit."),
		snapshots:     vec("deucalion_raft_snapshots_total", "Raft snapshots attempted on this node, by result.", "result", "ok", "error"),
		snapshotTime:  seconds("deucalion_raft_snapshot_duration_seconds", "Time to make one Raft snapshot.", 0.01, 3, 10),
		snapshotSent:  counter("deucalion_raft_snapshot_sent_bytes_total", "Bytes of snapshots and imports sent to other nodes."),
		installs:      counter("deucalion_raft_snapshot_installs_total", "Snapshots of other nodes that this node has installed. A steady rate is raft#697: wipe the node and let it join again."),
		proposals:     vec("deucalion_cluster_proposals_total", "Proposals finished on this node, by result.", "result", "ok", "overloaded", "disk_full", "no_leader", "error"),
		retries:       counter("deucalion_cluster_proposal_retries_total", "Attempts of proposals that were repeated (elections, lost connections)."),
		proposeTime:   seconds("deucalion_cluster_proposal_duration_seconds", "Time of one proposal on this node, from its admission to the answer, failed ones included.", 0.0005, 2, 16),
		inflight:      gauge("deucalion_cluster_proposal_inflight_bytes", "Bytes of entries being proposed on this node."),
		forwarding:    gauge("deucalion_cluster_forwarding_proposals", "Proposals that this node has sent to the leader and that are not answered yet."),
		readRounds:    vec("deucalion_cluster_read_index_rounds_total", "Read-index rounds of this node, by result; many reads share one.", "result", "ok", "error"),
		readTime:      seconds("deucalion_cluster_read_index_duration_seconds", "Time in which one linearizable read got its index, retries and failures included.", 0.0005, 2, 16),
		leaderChanges: counter("deucalion_cluster_leader_changes_total", "Leader changes seen by this node."),
		transfers:     vec("deucalion_cluster_leadership_transfers_total", "Leadership transfers started on this node, by result.", "result", "ok", "error"),
		dutyFailures:  vec("deucalion_cluster_duty_failures_total", "Failures of the leader's background duties.", "duty"),
		heals: vec("deucalion_cluster_heals_total", "Damaged parts of the Raft state that this start has set aside, to be got back from the other nodes: log, stable (term and vote), snapshot (also by an older one and the log).",
			"what", raftlog.PartLog, raftlog.PartStable, partSnapshot),
		decodeFailures: vec("deucalion_cluster_attribute_decode_failures_total", "Reads of a node attribute or status field that failed because the value could not be decoded.", "attribute"),
		refusedConns:   counter("deucalion_cluster_connections_refused_total", "Connections to the port between nodes that were not let in."),
		badCredentials: gauge("deucalion_cluster_credentials_invalid", "1 while the files of the key or the certificates for the other nodes are not valid. What was valid before goes on."),
		settingDiffers: settingDiffers,
	}
}

// registerGauges exports the live state of n.
func (n *Node) registerGauges(reg prometheus.Registerer) {
	f := promauto.With(reg)
	gauge := func(name, help string, fn func() float64) {
		f.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, fn)
	}
	yes := func(name, help string, fn func() bool) {
		gauge(name, help, func() float64 {
			if fn() {
				return 1
			}
			return 0
		})
	}
	snapshots := n.core.snapshots
	yes("deucalion_raft_is_leader", "1 on the leader.", n.IsLeader)
	yes("deucalion_raft_has_leader", "1 if this node knows a leader.", func() bool { _, ok := n.Leader(); return ok })
	gauge("deucalion_raft_term", "Current Raft term.", func() float64 { return float64(n.raft.CurrentTerm()) })
	gauge("deucalion_raft_commit_index", "Commit index that this node knows.", func() float64 { return float64(n.raft.CommitIndex()) })
	gauge("deucalion_raft_applied_index", "The same as deucalion_fsm_applied_index.", func() float64 { i, _ := n.fsm.Applied(); return float64(i) })
	gauge("deucalion_raft_first_log_index", "First index in this node's log. A follower that has applied less than what is before it needs a snapshot.", func() float64 { return float64(n.FirstLogIndex()) })
	gauge("deucalion_raft_last_log_index", "Last index in this node's log.", func() float64 { return float64(n.raft.LastIndex()) })
	gauge("deucalion_raft_log_size_bytes", "Bytes of the files of the Raft log and of the store of term and vote.", func() float64 { return float64(durable.Size(n.raftDir())) })
	gauge("deucalion_raft_snapshot_index", "Index of the newest Raft snapshot; what the log holds above it is replayed after a crash.", func() float64 { i, _ := snapshots.Newest(); return float64(i) })
	gauge("deucalion_raft_snapshot_age_seconds", "Age of the newest Raft snapshot; 0 when there is none.", func() float64 {
		t := snapshots.NewestTime()
		if t.IsZero() {
			return 0
		}
		return time.Since(t).Seconds()
	})
	gauge("deucalion_cluster_proposal_inflight_limit_bytes", "Bound of deucalion_cluster_proposal_inflight_bytes; beyond it writes are answered with 503.", func() float64 { return float64(n.cfg.MaxInFlightBytes) })
	gauge("deucalion_raft_voters", "Voters in the configuration.", func() float64 { return float64(len(n.Voters())) })
	gauge("deucalion_raft_voters_heard", "Voters that have answered within a second, this node included; without a majority it is not ready.", func() float64 { return float64(n.table.Quorum(n.Voters(), n.id).Reachable) })
	gauge("deucalion_raft_failure_tolerance", "Voters that may still fail, of those that answer this node, before nothing can be written.", func() float64 { return float64(n.table.Quorum(n.Voters(), n.id).FailureTolerance) })
	gauge("deucalion_cluster_staleness_seconds", "How far this node may be behind the leader; +Inf when unknown.", n.fresh.Seconds)
	yes("deucalion_cluster_fsm_failed", "The same as deucalion_fsm_failed.", func() bool { return n.fsm.Err() != nil })
	yes("deucalion_cluster_recovering", "1 while this node has no vote, having lost its log or its vote.", n.recovery.Active)
	gauge("deucalion_storage_free_bytes", "Room on the disk of the data directory; 0 when it is not watched.", func() float64 { return float64(n.disk.Free()) })
	gauge("deucalion_storage_disk_low", "1 when the disk is nearly full, 2 when this node takes no more entries.", func() float64 { return float64(n.disk.Level()) })
	gauge("deucalion_cluster_clock_offset_seconds", "How far this node's clock is ahead of the time that the nodes agree on; above 10 s either way it is not ready.", func() float64 { return n.clock.Offset().Seconds() })
	gauge("deucalion_cluster_connections", "Connections of other nodes to this one, and of this one to itself.", func() float64 { return float64(n.door.Connections()) })
}
