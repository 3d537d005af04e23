// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/internal/logging"
)

// A node that leaves island mode offers its last alerts for failoverTime plus the interval of their
// group, so that a leader evaluates them even across an election. A longer offer would let a later
// leader continue an alert that has been resolved. island_alerts.go describes what the leader does.
//
// The offer does not survive a restart of the node. Its alerts then expire in Alertmanager, like those
// of a server of an HA pair that fails.

const (
	// islandReportPath is the peer endpoint that returns an islandReport.
	islandReportPath = "/rules/island"
	// maxIslandReportBytes and islandReportTimeout limit the leader's request for a report.
	maxIslandReportBytes = 64 << 20
	islandReportTimeout  = 10 * time.Second
)

// islandReport holds the alerts that a node had when it left island mode.
type islandReport struct {
	Ended time.Time `json:"ended"`
	// LastSent is when the node last sent alerts as an island. It has held back all that fired later.
	LastSent time.Time         `json:"last_sent,omitzero"`
	Alerts   map[string][]byte `json:"alerts"` // The results of encodeAlerts, by alertsID.

	offeredFor map[string]time.Duration // How long after Ended each element of Alerts is offered.
}

// offered returns the part of the report that is still offered. r may be nil.
func (r *islandReport) offered() *islandReport {
	if r == nil {
		return nil
	}
	alerts := maps.Clone(r.Alerts)
	maps.DeleteFunc(alerts, func(id string, _ []byte) bool { return time.Since(r.Ended) > r.offeredFor[id] })
	return &islandReport{Ended: r.Ended, LastSent: r.LastSent, Alerts: alerts}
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
	p.RPC.HandlePeers(islandReportPath, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(r.islandReport.Load().offered()) // The leader retries if the response is incomplete.
	}))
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
	client := transport.JSONClient{AskPeer: t.ruler.opts.Peers.RPC.AskPeer, MaxBytes: maxIslandReportBytes}
	var report islandReport // Stays empty if the offer has just ended.
	if err := client.Call(ctx, node, islandReportPath, nil, &report); err != nil {
		return err
	}
	return t.islandAlerts.add(node, report)
}
