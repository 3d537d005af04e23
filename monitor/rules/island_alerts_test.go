// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/rules"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/prompatch"
)

func TestLeaderDecidesOnAlertOfIsland(t *testing.T) {
	const (
		hold, round, lifetime = 5 * time.Minute, 25 * time.Second, 4 * time.Minute
		islandStart           = -10 * time.Minute
		pending, firing       = rules.StatePending, rules.StateFiring
	)
	// Times are relative to the end of island mode. The island's alert is firing.
	for name, tc := range map[string]struct {
		heldBack, merging bool
		own               rules.AlertState // StateUnknown if the leader lacks the alert.
		ownStart, slot    time.Duration
		want              string // The notification.
		undecided         bool
	}{
		"false":                        {slot: round, want: "resolved"},
		"before the next scrape":       {slot: round - time.Second, undecided: true},
		"before the merge":             {merging: true, slot: 3 * round, undecided: true},
		"expired during the merge":     {merging: true, slot: lifetime + time.Second},
		"false and held back":          {heldBack: true, slot: round},
		"held back during a merge":     {heldBack: true, merging: true, slot: 2 * round},
		"firing on the leader too":     {own: firing, ownStart: -hold, slot: round},
		"true":                         {own: pending, merging: true, want: "firing"},
		"true and held back":           {own: pending, heldBack: true, slot: round, want: "firing"},
		"only in the island's samples": {own: pending, heldBack: true, undecided: true},
		"pending on the leader before": {own: pending, heldBack: true, ownStart: -time.Minute, slot: round},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ended, ls, none := time.Now(), labels.FromStrings("alertname", "A"), labels.EmptyLabels()
				theirs := &rules.Alert{Labels: ls, State: firing, ActiveAt: ended.Add(islandStart), FiredAt: ended.Add(islandStart + hold)}
				report := protocol.IslandAlerts{Ended: ended, Alerts: map[string][]byte{"id": encodeAlerts(func(add func(*rules.Alert)) { add(theirs) }, nil)}}
				if !tc.heldBack {
					report.LastSent = ended
				}
				var alerts islandAlerts
				require.NoError(t, alerts.add("n3", report))
				rule := alertingRule{AlertingRule: rules.NewAlertingRule("A", nil, hold, 0, none, none, none, "", true, nil), alertsID: "id"}
				own := &rules.Alert{Labels: ls, State: tc.own, ActiveAt: ended.Add(tc.ownStart)}
				if tc.own != rules.StateUnknown {
					require.NoError(t, prompatch.UpdateAlerts(rule.AlertingRule, func(active map[uint64]*rules.Alert) { active[ls.Hash()] = own }))
				}
				e := evidence{slot: ended.Add(tc.slot), sampled: ended.Add(tc.slot), lifetime: lifetime, scrapeRound: round}
				if !tc.merging {
					e.merged = []string{"n1", "n3"}
				}

				before := *own
				send, changed := alerts.decide(rule, e)
				require.Equal(t, tc.undecided, len(alerts.byRule["id"]) > 0)
				require.Equal(t, tc.want == "firing", changed)
				if changed {
					require.Equal(t, firing, own.State)
					require.True(t, own.ActiveAt.Equal(theirs.ActiveAt))
				} else {
					require.Equal(t, before, *own)
				}
				if tc.want == "" {
					require.Empty(t, send)
					return
				}
				require.Len(t, send, 1)
				require.True(t, send[0].FiredAt.Equal(theirs.FiredAt))
				require.Equal(t, tc.want == "resolved", !send[0].ResolvedAt.IsZero())
			})
		})
	}
}
