// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package pairs tests HA deduplication. Two Prometheus replicas scrape the same targets, evaluate
// the same rules and write to a cluster, while the replicas, nodes, network links and targets fail
// in turn. Queries must return the same results as on a third Prometheus that never fails, both
// during the faults and afterwards. queries_test.go lists the queries and derives their tolerances.
//
// DEUCALION_DURATION sets how long each run injects faults (default 25s),
// DEUCALION_PAIRS_INTERVAL sets the scrape interval (default 1s), and DEUCALION_SEED
// determines the faults.
package pairs
