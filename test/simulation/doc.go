// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package simulation simulates hours of operation of a three-node cluster in minutes, together with
// clients, scrape targets, an Alertmanager, and a network and disks that fail. It uses simulated
// time (testing/synctest), which advances whenever all goroutines are blocked.
//
// A run is a sequence of faults, chosen by a seed. The same seed gives the same faults and usually
// the same outcome. It is not fully deterministic, because the seed does not control Go's scheduler
// or map iteration order. Test names and variables call a run a "life":
//
//	make simulation LIVES=200
//	make simulation DEUCALION_SIMULATION_SEED=7 DEUCALION_SIMULATION_FAULTS=3,17
//
// # Tests
//
//   - TestLives injects partitions, crashes, power loss, and disk and clock faults.
//   - TestOutages repeatedly loses quorum for minutes. Set DEUCALION_SIMULATION_OUTAGES=yes to
//     reproduce one of its runs.
//   - TestDisksGoBack rolls disks back to earlier states.
//   - TestHistory simulates days with a local retention of hours and a failing object storage. It
//     checks every query result against a model, even after all disks were rolled back by days.
//   - TestOwnership adds other writers to the bucket, and misconfigured nodes.
//   - The TestBucket tests are fixed scenarios for lost objects, expiry and the grace period.
//
// # Invariants
//
//   - Every acknowledged sample is stored, and no sample is stored that was never sent.
//   - Reads are linearizable, each term has at most one leader, and all nodes have the same data.
//   - Each alert is delivered once.
//   - No rule evaluation is missed and targets are scraped, except briefly after a quorum loss.
//   - The cluster is healthy a few minutes after the last fault.
//
// # Real and simulated parts
//
// Each node is built with the constructors of internal/node, in the same order as in package
// server, and shuts down in the same order and with the same timeouts. That covers the data
// directory lock, the state machine, Raft, imports, consistency checks, retention, series limits,
// crash-loop protection, the appender, island mode (the degraded mode without quorum), migration,
// long-term storage, scraping and rules.
//
// The network, the files of the Raft log, the free disk space, the wall clock and the object
// storage are replaced, so that faults can be injected into them.
//
// These parts of the server are left out:
//
//   - The HTTP server and Kubernetes discovery, because real sockets do not work in simulated time.
//     Clients call the components directly.
//   - Query admission and tracing, because they depend on the memory and the global variables of the
//     process, which all simulated nodes share. Rules use a plain PromQL engine.
//   - Flags, configuration reloads, remote write and remote read, because no run exercises them. A
//     run applies one fixed configuration at startup.
package simulation
