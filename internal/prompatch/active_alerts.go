// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"github.com/prometheus/prometheus/rules"
)

// ActiveAlerts returns the private map in which rule keeps its alerts, keyed by the hash of their
// labels. Access to the map bypasses the rule's mutex, so the caller must use it before the rule is
// evaluated or shared with other goroutines.
//
// Why: a new leader must continue with the alerts of the previous leader. Prometheus creates alerts
// only from the result of an evaluation, and replaying a result would expand the rule's label
// templates again, which may give an alert different labels.
//
// Relies on: the field AlertingRule.active, its type, and Labels.Hash as its key.
//
// If that changes: ActiveAlerts returns an error if the field is gone or has another type, and
// alerts start over after every leader change. With another key, each restored alert would be
// resolved and created again.
//
// Tests: TestActiveAlerts, and TestFailoverPreservesAlerts in monitor/ruler.
//
// Upstream fix: a method of rules.AlertingRule that sets its active alerts.
func ActiveAlerts(rule *rules.AlertingRule) (map[uint64]*rules.Alert, error) {
	active, err := privateField[map[uint64]*rules.Alert](rule, "active")
	if err != nil {
		return nil, err
	}
	return *active, nil
}
