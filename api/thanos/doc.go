// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package thanos presents the cluster to Thanos Query. It serves the Rules, Targets, Metadata and
// Exemplars APIs (server.go), and adds the external labels to the series that PromQL reads
// (extlabels*.go). The Store and Query APIs are in package api.
package thanos
