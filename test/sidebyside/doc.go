// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package sidebyside runs a cluster and a stock Prometheus, of the release that Deucalion is built
// on, with the same configuration, targets and rules. It compares their series, rules, alerts and
// the shapes of all API responses. DEUCALION_SIDEBYSIDE_TIME sets how long both run (default 40s;
// "make sidebyside" uses 10m).
package sidebyside
