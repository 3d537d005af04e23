// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package scrape distributes the scraping of targets across the nodes of a cluster, and runs the
// scrapes (scrape.go). Package ingest turns their responses into samples.
//
// Every node discovers all targets, and scrapes only those that it owns. A target gets its owner in
// three steps, which package assign decides:
//
//  1. The leader commits the set of scraping nodes to the Raft log (member_set.go). It removes a
//     node that is down, that it cannot reach, or that reports itself unfit. A stalled cluster
//     commits nothing, so it moves no targets.
//  2. Every node ranks that set by rendezvous hashing of the target's job and URL. For a localhost
//     target, it ranks the nodes of each machine separately.
//  3. The owner is the first node that has discovered the target (compare.go) and has not declined
//     it. A node declines a target that it has failed to scrape (reachability.go), for which it
//     lacks the agreed settings (withhold.go), or that more nodes know at another address
//     (sources.go).
//
// The owner decides when to scrape (schedule.go). A new owner first asks its peers, so that the target
// gets one request per interval (takeover.go), and runs a missed scrape late (late.go). If
// two nodes scrape anyway, the state machine keeps the first scrape of each interval. The leader
// writes the final stale markers of a target that no live node has (ended.go).
//
// Scrapes with many uncached series take turns (turns.go).
//
// A node owns all targets in island mode, or if a majority is down. Until the first set is
// committed, each node applies the leader's policy by itself.
//
// # Moves
//
//   - The leader keeps a node that only lags. It keeps one that is short of CPU time until that
//     node has committed no scrape for 30 seconds, because a move would overload the others too.
//   - A node that returns gets its targets in steps, unless the other nodes are behind with their
//     own first scrapes.
//   - A target moves if its owner's discovery loses it while half of the nodes still have it.
//   - A target keeps its schedule if the nodes have the same external labels and scrape_timeout.
//     Otherwise the move can shift or repeat one scrape.
//   - A slow scrape delays neither a move nor a reload.
//   - Every node scrapes its own localhost targets, so a reload that changes only those takes
//     effect at once.
//   - A failed scrape moves its target even with --scrape.shard=leader. A timeout on a node that
//     lacks CPU time moves nothing.
//   - Two jobs with the same URL and labels are both stored, and share the series up and scrape_*,
//     as in Prometheus. A shared series keeps the first sample of each timestamp and, without an
//     out-of-order window, rejects a sample that is committed after a newer one.
//
// A target does not move after a parse error or an exceeded limit, because the next node would
// usually fail in the same way. That includes target_limit, even if only one node's discovery
// exceeds it, because the others may merely be slower to discover the excess.
//
// A node takes its declined targets back once it can scrape them. It forgets its failures when it
// restarts, so a restart without a repair costs those targets another failed scrape.
//
// # Late scrapes
//
// A node never repeats a late scrape, so late scrapes cannot prolong an overload. If a target takes
// most of its interval, the next few scrapes start late too. No late scrape replaces a missed one
// in these cases:
//
//   - All nodes were down for more than recentIntervals. Prometheus also waits for the next
//     interval after a restart.
//   - A node does not respond, but is still in the set of scraping nodes. It may have scraped the
//     target, which would then get a second request.
//   - The late scrape is interrupted too, and the next one is already due. Restarts in quick
//     succession can do that to a target that needs more than half of its interval.
//
// A slow target gets twice its timeout in a late scrape, and for the first 5 minutes in which a
// node is silent, because it may still be busy with a request of that node.
//
// A scrape that fails while its node is frozen or cut off is not stored in the cluster, because the
// failure says nothing about the target.
//
// When a scrape times out, the node stops connecting to the target. On Linux, it also discards an
// HTTP/1 request that the network has not delivered, so that the target gets no burst of old
// requests when a network fault ends. With HTTP/2, a timeout ends only its own stream, so the old
// requests still arrive after a short fault.
//
// # Stale markers of removed targets
//
// The markers depend on the discovery of all nodes, so they can come late or early:
//
//   - If only nodes that are down had discovered a target, it counts as removed, unless the live
//     nodes lack its whole job.
//   - After a restart, a node waits for a first result of each discovery mechanism, such as one
//     readable file or one resolved name. Static targets need no such wait. If a node has no result
//     after 90 seconds, the nodes that have one decide, except in a job with localhost targets. If
//     no node has a result, targets that disappeared during the restart get no markers, as in
//     Prometheus, because they may still exist.
//   - If such a mechanism delivers no result on any node, the job's other removed targets get their
//     markers only while all voters are up.
//
// # CPU time and memory
//
// Scrapes take turns on the CPUs, so that they cannot starve Raft and the rules. The wait for the
// turn of a first scrape is not part of scrape_duration_seconds. A response is discarded after
// maxTurnWait, or if the waiting ones would take more than a quarter of the memory for scrapes. The
// target then asks again with its next scrape. Congestion delays only targets with more than about
// 500 series (congestion.go).
//
// Service discovery takes turns too (package discovery). A configuration that waits for a server or a disk
// does not hold up the others, and the discovery of Alertmanagers has its own queue.
//
// One response may take about half of an idle node's memory, and a compressed or chunked one needs
// twice its size at its first scrape. If a node is near its memory limit and also short of CPU
// time, many large scrapes overlap. The node can then fail some of them, even under a load that
// Prometheus just serves.
//
// A node with a wrong clock stores the samples of its localhost targets at the trusted time,
// without start timestamps. It drops samples that get another timestamp, until shortly after the
// clock is corrected (clock.go).
package scrape
