// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package clients checks that software written for Prometheus works unchanged with Deucalion: the
// Go client, the stubs of the old gRPC admin API, OTLP exporters and federation. The tests run real
// processes, most of them against both a single node and a follower in a three-node cluster.
package clients
