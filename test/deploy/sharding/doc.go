// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package sharding tests the example in deploy/sharding with real Thanos and HAProxy.
//
// Random expressions must give the same results through the guard and Thanos as in one Prometheus.
// Thanos Query must list the same rules, targets, metadata and exemplars for a cluster as for a
// Prometheus with a sidecar.
package sharding
