// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package thanos presents the cluster to Thanos Query. It serves the Store API (store.go), the Query
// API (query.go), and the Rules, Targets, Metadata and Exemplars APIs (sidecar.go). It adds the
// external labels to the series that PromQL reads (extlabels*.go).
//
// The Query API uses the engine, limits, result cache and query log of /api/v1. Unlike the Store
// API, it includes the data of remote_read endpoints. Series that differ only in external labels
// are merged with a warning. Series that differ only in replica labels are deduplicated without
// streaming or caching.
//
// If a call for rules, targets, metadata or exemplars fails, Thanos Query lists the other clusters
// with a warning. Each of these APIs has its own flag in Thanos to make that an error, such as
// --no-rule.partial-response, and --no-query.partial-response does not cover them. The Status API
// is not served, because no query or alert depends on it.
package thanos
