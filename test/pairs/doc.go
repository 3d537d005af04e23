// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package pairs tests HA deduplication. Two Prometheus replicas scrape the same targets and write
// to a cluster, while the replicas, nodes, network links and targets fail in turn. The cluster must
// end up with the same data as a single Prometheus that never failed.
//
// DEUCALION_PAIRS_TIME sets how long each run injects faults (default 25s), and
// DEUCALION_PAIRS_SEED determines the faults.
package pairs
