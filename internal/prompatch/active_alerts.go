// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"sync"

	"github.com/prometheus/prometheus/rules"
)

// UpdateAlerts calls update with the private map in which rule keeps its alerts, keyed by the hash of
// their labels. It holds the rule's mutex meanwhile.
//
// Why: a new leader must continue with the alerts of the previous leader. Prometheus creates alerts
// only from the result of an evaluation, and replaying a result would expand the rule's label
// templates again, which may give an alert different labels. An evaluation must also leave the
// alerts as they are that an outage has made undecidable.
//
// Relies on: the fields AlertingRule.active and activeMtx, their types, and Labels.Hash as the key.
//
// If that changes: UpdateAlerts returns an error if a field is gone or has another type, and
// alerts start over after every leader change. With another key, each restored alert would be
// resolved and created again.
//
// Tests: TestUpdateAlerts, and TestFailoverPreservesAlerts in monitor/rules.
//
// Upstream fix: a method of rules.AlertingRule that sets its active alerts.
func UpdateAlerts(rule *rules.AlertingRule, update func(map[uint64]*rules.Alert)) error {
	active, err := privateField[map[uint64]*rules.Alert](rule, "active")
	if err != nil {
		return err
	}
	mu, err := privateField[sync.Mutex](rule, "activeMtx")
	if err != nil {
		return err
	}
	mu.Lock()
	defer mu.Unlock()
	update(*active)
	return nil
}
