// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package sidebyside runs a cluster and a stock Prometheus, of the release that Deucalion is built
// on, with the same configuration, targets and rules. It compares their series, rules, alerts and
// the shapes of all API responses. DEUCALION_DURATION sets how long both run (default 40s;
// "make sidebyside" uses 10m).
//
// The starts_*.go files ingest start timestamps by every protocol, and compare every read path.
//
// The debian_*.go files exchange samples with Debian's older Prometheus by remote write, in both
// directions. "make deps" installs it.
package sidebyside
