// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"fmt"
	"net/http"

	"github.com/deucaliondb/deucalion/api/fanout"
	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/deny"
)

// listedDenyRule is an element of /status/deny_rules.
type listedDenyRule struct {
	deny.Rule
	// Denied is the number of samples or queries on all nodes, if the caller has asked for it.
	Denied *uint64 `json:"denied,omitempty"`
}

// listDenyRules serves /status/deny_rules. Every reader may learn why samples are missing, but only
// administrators see other users' names.
func (a *API) listDenyRules(w http.ResponseWriter, r *http.Request) {
	current := a.cfg.FSM.DenyRules().Rules
	var counts map[string]uint64
	var warnings []string
	if r.FormValue("counts") == "true" && len(current) > 0 {
		counts, warnings = a.sumDenyCounts(r.Context())
	}
	isAdmin := a.access.callerAccess(r).AdminRole
	rules := []listedDenyRule{}
	for _, active := range current {
		rule := listedDenyRule{Rule: active.Rule}
		if !isAdmin {
			rule.AddedBy = ""
		}
		count, ok := counts[rule.ID]
		if ok {
			rule.Denied = &count
		}
		rules = append(rules, rule)
	}
	httpapi.Respond(w, rules, warnings...)
}

// sumDenyCounts adds up the counts of the live nodes, by the ID of the rule.
func (a *API) sumDenyCounts(ctx context.Context) (sums map[string]uint64, warnings []string) {
	ctx, cancel := context.WithTimeout(ctx, fanout.Timeout)
	defer cancel()
	nodes, failures, err := fanout.AskAll(a.nodes.Live(), func(id string) (map[string]uint64, error) {
		return fanout.FetchAs[map[string]uint64](ctx, a.nodes, id, protocol.DenyCountsRoute, "")
	})
	if err != nil {
		return nil, []string{"no node has reported its counts: " + err.Error()}
	}
	for _, failure := range failures {
		warnings = append(warnings, fmt.Sprintf("the counts lack those of node %s, which has not reported them", failure.ID))
	}
	sums = map[string]uint64{}
	for _, counts := range nodes {
		for id, count := range counts {
			sums[id] += count
		}
	}
	return sums, warnings
}

func (a *API) ownDenyCounts(w http.ResponseWriter, _ *http.Request) {
	counts := map[string]uint64{}
	for _, rule := range a.cfg.FSM.DenyRules().Rules {
		counts[rule.ID] = rule.Denied()
	}
	httpapi.Respond(w, counts)
}
