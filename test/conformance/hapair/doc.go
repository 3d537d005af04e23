// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package hapair gives the same faults to three nodes and to an HA pair of stock Prometheus
// servers, and prints the table of test/bench/README.md. It asserts for the cluster that:
//
//   - A target gets one request per interval. Only an island, or the replacement of an interrupted
//     scrape, adds one.
//   - Every interval gets its sample when one node fails, if the target answers in the time left.
//   - No fault fires or resolves an unrelated alert, or restarts its "for". A loss of the quorum
//     delays alerts by at most --cluster.island-after plus one evaluation. The exception is an
//     alert about targets that a machine cannot reach, which must be resolved when it returns.
//   - Targets that fail together with two nodes get their stale markers, and the scrapes of a site
//     with one node are kept.
//
// The pair must only pass without a fault, which checks the measurement itself. If none/pair fails,
// the machine was too busy, and the other results mean nothing.
//
// Each server has a network namespace, with a node exporter and an Alertmanager at localhost, so
// the test needs root. Another Alertmanager is central. Requests to the remote exporters pass
// through a proxy that counts them; those to localhost are not counted.
//
// Each fault and side has its own servers. A subtest takes 7 minutes, and all of them take 22.
// To select some:
//
//	make test-hapair RUN=TestFaultsBesidePair/leader_killed/cluster
//
// With "go test", pass -timeout=30m. The flag -artifacts keeps the logs and data directories.
package hapair
