// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import (
	"github.com/deucaliondb/deucalion/fsm/usersnapshot"
	"github.com/deucaliondb/deucalion/storage/querystats"
)

// The requests of clients that a node passes on.
var (
	// APIPath is the prefix at which package api answers for this node alone. It serves the routes
	// below, and the public ones for targets and rules, which api/openapi.yaml describes.
	APIPath = newPath("/api/v1/", "a request of the HTTP API", "the response of the HTTP API")

	// OTLPDeltasPath receives the OTLP requests with delta metrics, which only the leader converts.
	OTLPDeltasPath = newPath("/api/v1/otlp/deltas", "an OTLP request", "the response to that request")
)

// The routes below APIPath whose responses another node merges. Each is relative to /api/v1, and
// returns its value in the field "data".
var (
	// ActiveQueriesRoute lists the queries that are running on a node.
	ActiveQueriesRoute = newRoute("/status/active_queries", nothing, jsonOf[querystats.ActiveList]())

	// QueryTotalsRoute returns the costs of a node's recent queries.
	QueryTotalsRoute = newRoute("/status/top_queries", "parameter maxLifetime", jsonOf[querystats.Totals]())

	// LongQueriesRoute returns the result of querystats.Recorder.LongQueries.
	LongQueriesRoute = newRoute("/status/long_queries", nothing, jsonOf[map[string]string]())

	// CancelQueryRoute cancels a query. It returns the query without the field "data", or status 404.
	CancelQueryRoute = newRoute("/admin/queries/cancel", "parameter id", jsonOf[querystats.Active]())

	// DenyCountsRoute returns what each deny rule has denied on a node, by the ID of the rule.
	DenyCountsRoute = newRoute("/status/deny_counts", nothing, jsonOf[map[string]uint64]())

	// SnapshotCopiesRoute lists a node's copies of the user snapshots.
	SnapshotCopiesRoute = newRoute("/admin/tsdb/snapshots", nothing, jsonOf[[]usersnapshot.Copy]())

	// DeleteSnapshotRoute deletes a node's copy of a user snapshot, and reports whether it existed.
	DeleteSnapshotRoute = newRoute("/admin/tsdb/snapshots/delete", "parameter name", jsonOf[bool]())

	// MetricUsageRoute returns the uses of metrics that a node knows of.
	MetricUsageRoute = newRoute("/status/metric_names_stats", nothing, "a usage.NodeUsage in JSON")

	// RuleFileGroupsRoute returns groups from the leader's rule files.
	RuleFileGroupsRoute = newRoute("/rule_file_groups", "parameters file and group", "a list of rulestore.Group in JSON")
)
