// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package thanos presents the cluster to Thanos Query. It serves the Store API (store.go), the Query
// API (query.go), and the Rules, Targets, Metadata and Exemplars APIs (sidecar.go). It adds the
// external labels to the series that PromQL reads (extlabels*.go).
package thanos
