// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package promql runs Prometheus's own PromQL test files against a three-node cluster. Every sample
// is written through a follower and replicated by Raft, and every query is served by that follower.
// The start timestamp tests are repeated after compaction, a restart and a snapshot catch-up.
package promql
