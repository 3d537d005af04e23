// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/model/rulefmt"
)

// registerNoAlertmanager registers the metric for lacksAlertmanager. Without an Alertmanager there is
// no queue, so the counters of dropped notifications do not exist.
func (r *Ruler) registerNoAlertmanager(reg prometheus.Registerer) {
	promauto.With(reg).NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_notifications_no_alertmanager",
		Help: "1 if there are alerting rules, but neither this node nor a live peer has discovered an Alertmanager.",
	}, func() float64 {
		if r.lacksAlertmanager() {
			return 1
		}
		return 0
	})
}

// lacksAlertmanager reports whether alerts can fire that no node could send. It is not a health
// check, because no other node could do better, and a cluster may be meant to only record its alerts.
func (r *Ruler) lacksAlertmanager() bool {
	if !r.stored.hasAlerts.Load() || len(r.discovery.relayURLs()) > 0 {
		return false
	}
	for _, m := range otherMembers(r.peers) {
		if len(alertmanagersOf(r.peers, m)) > 0 {
			return false
		}
	}
	return true
}

func (s *sources) hasAlertingRules() bool {
	for _, file := range s.groups {
		for _, g := range file.Groups {
			if slices.ContainsFunc(g.Rules, func(r rulefmt.Rule) bool { return r.Alert != "" }) {
				return true
			}
		}
	}
	return false
}
