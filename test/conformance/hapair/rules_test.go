// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package hapair

import (
	"fmt"
	"strings"
	"time"
)

// An incident is an alert whose cause begins near the fault, and ends after the recovery.
type incident struct {
	name   string
	begins time.Duration // Relative to the fault.
	hold   time.Duration // The rule's "for", a multiple of both intervals.
}

var incidents = []incident{
	{name: "PendingAtFault", begins: -80 * time.Second, hold: 2 * time.Minute},
	{name: "BeginsAtFault"},
	{name: "BeginsDuringFault", begins: 25 * time.Second},
	{name: "PendingAtRecovery", begins: 25 * time.Second, hold: time.Minute},
	{name: "BeginsAtRecovery", begins: quorumLossLength},
}

// cause returns when the incident's condition holds. That is long enough for every incident to
// fire, and leaves a scrape and an evaluation to resolve it before the observation ends.
func (i incident) cause(faultAt time.Time) span {
	return span{faultAt.Add(i.begins), faultAt.Add(200 * time.Second)}
}

// groupIntervals has one entry per rule group. Each group has a Watchdog and all incidents.
var groupIntervals = []time.Duration{shortInterval, longInterval}

// fleetRules have no "for", so that a single wrong sample or stale marker causes a notification.
// Alerts with the label expect="always" fire before the fault, and must never resolve.
const fleetRules = `groups:
- name: fleet
  interval: 15s
  rules:
  - {alert: DeadTarget, expr: 'up{job=~"dead.*"} == 0', labels: {expect: always}}
  - {alert: MachineLoad, expr: 'node_load1{job="machine"}', labels: {expect: always}}
  - {alert: MachineDown, expr: 'up{job="machine"} == 0'}
  - {alert: TargetDown, expr: 'up{job!~"dead.*|machine"} == 0 or probe_success == 0'}
  - {alert: TargetGone, expr: 'up{job!="machine"} offset 1m unless up'}
  - {alert: SiteGone, expr: 'count(up{job="site"}) unless count(node_load1{job="site"})'}
`

func rules() string {
	var b strings.Builder
	b.WriteString(fleetRules)
	for _, interval := range groupIntervals {
		fmt.Fprintf(&b, "- name: every-%s\n  interval: %[1]s\n  labels: {every: %[1]s}\n  rules:\n", interval)
		b.WriteString("  - {alert: Watchdog, expr: vector(1), labels: {expect: always}}\n")
		for _, i := range incidents {
			fmt.Fprintf(&b, "  - {alert: %s, expr: 'cause{of=%[1]q} == 1', for: %s}\n", i.name, i.hold)
		}
	}
	return b.String()
}
