// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package e2e tests Deucalion together with Debian's Prometheus. Prometheus scrapes targets and
// remote-writes to the cluster, and both must agree on every sample. In the other direction,
// Prometheus receives the cluster's remote writes.
//
// The tests require the Debian packages prometheus and prometheus-node-exporter and the build tag
// e2e. "make e2e" takes care of both.
package e2e
