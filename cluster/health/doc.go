// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package health describes the conditions under which a node is running but degraded, and decides
// when a degraded leader transfers its leadership (fitness*.go).
//
// A feature registers a Check for a Reason with Tracker.AddHealthCheck. The node runs its
// checks periodically, publishes the results to its peers, and shows each degraded condition in its
// status, its metrics and its log. Some reasons also make a node unfit to lead.
//
// A leader hands over only to a voter that is strictly fitter, and the leadership does not move
// back when a node recovers. If a link is broken and no voter reaches all running members, the
// leader stays, and the follower is unready.
//
// A follower reports CannotNotify only once it leads, and CannotRemoteWrite only after a request of
// the leader has failed, because only the leader sends.
//
// # What a fault costs
//
// These times hold for one faulty node of three. They follow from the default timeouts, and load
// adds to them. docs/background/guarantees.md has the common faults.
//
//   - If a node's link to the leader fails, its targets move after 5 to 7 seconds. Its reads,
//     writes and localhost scrapes wait about 10 seconds, until the leader has handed over.
//   - If a scrape pool does not start, its targets move within about a second.
//   - If a node's jobs differ, or its discovery loses targets, no scrape is missed.
//   - If a node cannot scrape, a target with an interval below 5 seconds can fail several times
//     before it moves.
//
// Other faults cost time only if the node leads:
//
//   - With a hung disk, or a path that drops large packets, writes wait about 8 seconds.
//   - With a slow fsync, writes and rules are slow for about 20 seconds.
//   - Without file descriptors, writes and queries on any node may fail for 17 to 26 seconds.
//   - If its rules or alert_relabel_configs differ, evaluations are about 2 seconds late, and the
//     alert state is kept.
//   - If it cannot use Alertmanager, alerts go through a peer. If the requests hang, one batch per
//     minute is 2 seconds late.
//   - If it cannot use a remote_write endpoint, or its section differs, sending pauses for 15 to 25
//     seconds, and no samples are lost.
//   - If it cannot use the bucket, uploads pause for 15 to 26 seconds.
//
// # Faults that no check detects
//
//   - A blocked HTTP port. The checks use only the cluster port, so the load balancer must route
//     around the node.
//   - Different query flags on the leader, such as a low --query.max-samples that fails its rules.
//     "deucalion peers" reports the difference.
//   - A bucket that fails only the leader's large uploads, because the nodes compare their access
//     with small test objects. DeucalionHistoryNotShipped fires, and a manual transfer helps.
package health
