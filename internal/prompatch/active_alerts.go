// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"sync"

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

// ChangeAlerts calls change with the map of ActiveAlerts, under the lock of a rule that may be in use.
//
// Why: an evaluation must leave the alerts alone whose input is missing after an outage. Prometheus
// can only skip a whole rule, and counts that as a failure.
//
// Relies on: what ActiveAlerts relies on, and the field AlertingRule.activeMtx that protects the map.
//
// If that changes: ChangeAlerts returns an error, and held alerts resolve.
//
// Tests: TestHeldAlertsKeepTheirState in monitor/ruler.
//
// Upstream fix: the same as for ActiveAlerts.
func ChangeAlerts(rule *rules.AlertingRule, change func(map[uint64]*rules.Alert)) error {
	mu, err := privateField[sync.Mutex](rule, "activeMtx")
	if err != nil {
		return err
	}
	mu.Lock()
	defer mu.Unlock()
	active, err := ActiveAlerts(rule)
	if err != nil {
		return err
	}
	change(active)
	return nil
}
