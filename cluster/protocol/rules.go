// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import "time"

// Rules and alerts, which monitor/rules evaluates and sends on the leader.
var (
	// RulerStartedAttr is when a node's ruler was created.
	RulerStartedAttr = newAttribute[time.Time]("ruler_started")

	// RulesHashAttr is the hash of the rules that a node has loaded. It is only for /api/v1/cluster.
	RulesHashAttr = newAttribute[string]("rules_hash")

	// AlertRelabelingHashAttr is like RulesHashAttr, for alert_relabel_configs.
	AlertRelabelingHashAttr = newAttribute[string]("alert_relabeling_hash")

	// AlertmanagersAttr lists the URLs of the Alertmanagers to which a node can relay alerts.
	AlertmanagersAttr = newAttribute[[]string]("alertmanagers")

	// AlertRelayPath sends the leader's alerts with another node's configuration and credentials.
	AlertRelayPath = newPath("/relay/alerts",
		"parameters term, url and relabel, and a request to an Alertmanager", "the Alertmanager's status code, or 502 and an error")
)
