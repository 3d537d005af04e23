// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package starts tests start timestamps. It ingests them into a cluster and into a stock Prometheus
// of the same release by every supported protocol, and compares the results on every read path.
package starts
