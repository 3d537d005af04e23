// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package replication

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/raftnode"
)

type metrics struct {
	proposals        *prometheus.CounterVec
	proposalRetries  prometheus.Counter
	proposalDuration prometheus.Histogram
	throttled        *prometheus.CounterVec
	inflightBytes    prometheus.Gauge
	forwarding       prometheus.Gauge

	readIndexRounds   *prometheus.CounterVec
	readIndexDuration prometheus.Histogram
}

func newMetrics(reg prometheus.Registerer) *metrics {
	return &metrics{
		proposals: raftnode.CounterVec(reg, "deucalion_cluster_proposals_total",
			"Proposals completed on this node, by result.", "result", "ok", "overloaded", "disk_full", "no_leader", "error"),
		proposalRetries: raftnode.Counter(reg, "deucalion_cluster_proposal_retries_total",
			"Proposal attempts that were retried, for example after an election or a lost connection."),
		proposalDuration: raftnode.Histogram(reg, "deucalion_cluster_proposal_duration_seconds",
			"Latency of proposals on this node, from admission to response, including failed ones.", 0.0005, 2, 16),
		throttled: raftnode.CounterVec(reg, "deucalion_cluster_throttled_proposals_total",
			"Appends that this node rejected as the leader because flushing or applying was behind, by reason.",
			"reason", throttledLeader, throttledMajority, throttledQueue),
		inflightBytes: raftnode.Gauge(reg, "deucalion_cluster_proposal_inflight_bytes", "Size of the proposals in flight on this node."),
		forwarding: raftnode.Gauge(reg, "deucalion_cluster_forwarding_proposals",
			"Proposals that this node has forwarded to the leader and that are waiting for a response."),
		readIndexRounds: raftnode.CounterVec(reg, "deucalion_cluster_read_index_rounds_total",
			"Read index rounds run by this node as the leader, by result. Concurrent reads share a round.", "result", "ok", "error"),
		readIndexDuration: raftnode.Histogram(reg, "deucalion_cluster_read_index_duration_seconds",
			"Latency of getting the read index for a linearizable read, including retries and failures.", 0.0005, 2, 16),
	}
}
