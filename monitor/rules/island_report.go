// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/logging"
)

// A node that leaves island mode offers its last alerts for failoverTime plus the interval of their
// group, so that a leader evaluates them even across an election. A longer offer would let a later
// leader continue an alert that has been resolved. island_alerts.go describes what the leader does.
//
// The offer does not survive a restart of the node. Its alerts then expire in Alertmanager, like those
// of a server of an HA pair that fails.

const (
	// islandReportTimeout limits the leader's request for a report.
	islandReportTimeout = 10 * time.Second
)

// islandReport holds the alerts that a node had when it left island mode.
type islandReport struct {
	protocol.IslandAlerts
	offeredFor map[string]time.Duration // How long after Ended each element of Alerts is offered.
}

// offered returns the part of the report that is still offered. r may be nil.
func (r *islandReport) offered() *protocol.IslandAlerts {
	if r == nil {
		return nil
	}
	alerts := maps.Clone(r.Alerts)
	maps.DeleteFunc(alerts, func(id string, _ []byte) bool { return time.Since(r.Ended) > r.offeredFor[id] })
	return &protocol.IslandAlerts{Ended: r.Ended, LastSent: r.LastSent, Alerts: alerts}
}

// offerIslandReport offers the alerts of an island's term, which must have stopped.
func (r *Ruler) offerIslandReport(t *term) {
	report := &islandReport{
		Ended: time.Now(), LastSent: r.isolation.lastSent(),
		Alerts: map[string][]byte{}, offeredFor: map[string]time.Duration{},
	}
	for _, g := range t.rules.RuleGroups() {
		for i, id := range ruleIDs(g) {
			rule, ok := g.Rules()[i].(*rules.AlertingRule)
			if !ok || t.stateOf(g).isPaused(rule) {
				continue
			}
			rule.ForEachActiveAlert(func(a *rules.Alert) {
				if isUnresolved(rule, a) {
					a.State, a.ResolvedAt = rules.StateInactive, a.KeepFiringSince
				}
			})
			// The island knows nothing about an undecided alert that the leader does not know better.
			undecided := t.stateOf(g).undecided[rule]
			value := encodeAlerts(func(add func(*rules.Alert)) {
				rule.ForEachActiveAlert(func(a *rules.Alert) {
					if undecided[a.Labels.Hash()] == nil {
						add(a)
					}
				})
			}, nil)
			if value != nil {
				key := alertsID(t.stateKey(groupKey(g)), id)
				report.Alerts[key], report.offeredFor[key] = value, failoverTime+g.Interval()
			}
		}
	}
	if len(report.Alerts) > 0 {
		r.islandReport.Store(report)
		longest := slices.Max(slices.Collect(maps.Values(report.offeredFor)))
		time.AfterFunc(longest, func() { r.islandReport.CompareAndSwap(report, nil) })
	}
}

// publishIslandReports makes the reports of this node available to the leader.
func (r *Ruler) publishIslandReports(p Peers) {
	protocol.IslandEndedAttr.PublishOptional(p.Reporter, func() (time.Time, bool) {
		if report := r.islandReport.Load(); report != nil {
			return report.Ended, true
		}
		return time.Time{}, false
	})
	protocol.IslandAlertsCall.Handle(p.RPC, func(context.Context, struct{}) (*protocol.IslandAlerts, error) {
		return r.islandReport.Load().offered(), nil
	})
}

// collectIslandReports fetches each report that a node offers, until ctx is done.
func (t *term) collectIslandReports(ctx context.Context) {
	peers := t.ruler.opts.Peers
	fetched := map[string]time.Time{} // The end of island mode, by node.
	var logLimiter logging.Limiter
	for ctx.Err() == nil {
		changed, retry := peers.Roster.MembersChanged(), (<-chan time.Time)(nil)
		for _, m := range peers.Roster.Members() {
			ended, offers := protocol.IslandEndedAttr.Get(m).LastKnown()
			if !offers || ended.Equal(fetched[m.ID]) {
				continue
			}
			err := t.fetchIslandReport(ctx, m.ID)
			if err == nil || ctx.Err() != nil {
				fetched[m.ID] = ended
				continue
			}
			retry = time.After(time.Second)
			t.ruler.metrics.failures.Inc()
			if logLimiter.Allow(m.ID) {
				t.logger.Warn("Cannot fetch the alerts of a node that has left island mode, will retry", "peer", m.ID, "err", err)
			}
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-retry:
		}
	}
}

// fetchIslandReport adds the alerts in the report of a node to t.islandAlerts.
func (t *term) fetchIslandReport(ctx context.Context, node string) error {
	ctx, cancel := context.WithTimeout(ctx, islandReportTimeout)
	defer cancel()
	report, err := protocol.IslandAlertsCall.Do(ctx, t.ruler.opts.Peers.RPC, node, struct{}{})
	if err != nil {
		return err
	}
	if report == nil { // The offer has just ended.
		report = &protocol.IslandAlerts{}
	}
	return t.islandAlerts.add(node, *report)
}
