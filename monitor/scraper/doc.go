// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package scraper distributes the scraping of targets across the nodes of a cluster, using
// Prometheus's discovery and scrape packages.
//
// Every node discovers all targets, and scrapes only those that it owns. A target gets its owner in
// three steps:
//
//  1. The leader commits the set of scraping nodes to the Raft log (member_set.go). It removes a
//     node that is down, that it cannot reach, or that reports itself unfit (member_policy.go). A
//     stalled cluster commits nothing, so it moves no targets.
//  2. Every node ranks that set by rendezvous hashing of the target's job and URL (shard.go). For a
//     localhost target, it ranks the nodes of each machine separately.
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
// A node owns all targets in island mode, or if a majority is down. While the cluster includes an
// older release, no set is committed, and each node applies the leader's policy by itself.
package scraper
