// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package framework builds the programs that tests run. It imports only the standard library, so
// that test/runner starts at once. Its subpackages are shared by all suites:
//
//   - harness starts clusters and stock Prometheus servers for a test, and checks their logs.
//   - local manages their processes, for benchmarks too, and client calls their APIs.
//   - ledger writes samples and checks that none is lost.
//   - fake provides scrape targets, and receivers of alerts and remote writes.
//   - netns, cgroup and simhost give a node its own network, resource limits or machine.
//   - buckettest prepares and inspects buckets.
//
// These packages serve this repository's tests, and are not covered by the compatibility promise.
package framework
