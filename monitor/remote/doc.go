// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package remote implements the remote_write and remote_read sections of the configuration
// file.
//
// A Shipper on the leader reads committed samples from the Raft log and sends them to the
// remote-write endpoints. The position of each endpoint is replicated, so that a new leader can
// continue from there. A leader that cannot use an endpoint, or that lacks the agreed settings,
// hands over, and the log holds the backlog (access.go, sender.go, agreement.go). So does a leader
// whose log lacks a part of the backlog (log_gap.go).
//
// The samples of an island merge bypass the log, so the node that has merged them keeps them for the
// endpoints (offer.go). The leader sends them before the rest of the log (outage*.go).
//
// A Reader on every node merges remote-read results into queries.
//
// # What an endpoint receives
//
// An endpoint receives samples, native histograms, exemplars and metadata, from the reload that has
// added it. After its removal, it receives its backlog for at most --storage.remote.flush-deadline.
// The backlog names series by ID, so it loses the samples of a series that has been deleted, or
// that the cluster has forgotten near its series limit.
//
// A request can repeat samples after a failover, a reload or a timeout. A Prometheus that lacks
// Remote-Write 2.0 rejects such a request as a whole, so it can miss new samples if thousands are
// repeated (resend.go, split.go). An out-of-order window at the endpoint avoids most of that.
//
// The live samples wait for an island merge for as long as it makes progress, up to an hour. They
// wait 20 seconds for a node that has not returned, and a minute for a merge that is stuck. After a
// node was only cut off, they wait up to 20 seconds, and only once for a flapping link. Waiting
// longer would delay all live samples, so later merges need an out-of-order window.
//
// # Faults that a handover cannot repair
//
//   - If no single node can use all endpoints, one endpoint keeps failing. Only the leader sends,
//     which keeps the samples in order.
//   - If an endpoint fails the leader's real requests but treats the probes of all nodes alike, the
//     leader sees no reason to hand over.
//   - If an endpoint rejects all nodes, as after all certificates have expired, the samples are
//     dropped, as in Prometheus.
package remote
