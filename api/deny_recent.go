// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/deucaliondb/deucalion/api/fanout"
	"github.com/deucaliondb/deucalion/fsm/deny"
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

const (
	// longQueriesPath is the peer route for querystats.Recorder.LongQueries.
	longQueriesPath = "/status/long_queries"
	// maxShownMatches limits the queries in RecentMatches.
	maxShownMatches = 10
)

// RecentMatches describes the recent queries that a new deny rule matches.
type RecentMatches struct {
	// Total is the number of distinct queries.
	Total int `json:"total"`
	// Queries holds those with the most CPU time, as the lists of queries show them.
	Queries []MatchedQuery `json:"queries"`
}

// MatchedQuery sums the executions of one query, over any time range.
type MatchedQuery struct {
	Query      string  `json:"query"`
	Count      int64   `json:"count"`
	CPUSeconds float64 `json:"cpu_seconds"`
}

// recentQueries returns the clients' queries that are active or ranked on any node, with their whole
// text if the node still has it. It warns of the nodes that do not respond, because an overload must
// not prevent the rule that ends it.
func (a queryLists) recentQueries(ctx context.Context) (recent []querystats.Total, warnings []string) {
	ctx, cancel := context.WithTimeout(ctx, fanout.Timeout)
	defer cancel()
	lists, failures, err := fanout.AskAll(a.nodes.All(), func(id string) ([]querystats.Total, error) { return a.recentOn(ctx, id) })
	if err != nil {
		return nil, []string{"missing the recent queries: " + err.Error()}
	}
	for _, failure := range failures {
		warnings = append(warnings, "missing the recent queries of "+failure.Error())
	}
	return slices.Concat(lists...), warnings
}

func (a queryLists) recentOn(ctx context.Context, node string) ([]querystats.Total, error) {
	active, err := fanout.FetchAs[querystats.ActiveList](ctx, a.nodes, node, "/status/active_queries", "")
	if err != nil {
		return nil, err
	}
	totals, err := fanout.FetchAs[querystats.Totals](ctx, a.nodes, node, "/status/top_queries", "maxLifetime="+querystats.MaxLifetime.String())
	if err != nil {
		return nil, err
	}
	recent := slices.Collect(maps.Values(totals))
	for _, q := range active.Queries {
		recent = append(recent, querystats.Total{Subject: q.Subject, Caller: q.Caller, Cost: querystats.Cost{Count: 1}})
	}
	recent = slices.DeleteFunc(recent, func(q querystats.Total) bool { return q.Kind == readbudget.KindRule })
	// After an error, the long queries stay truncated, as do those that the node has forgotten.
	whole, _ := fanout.FetchAs[map[string]string](ctx, a.nodes, node, longQueriesPath, "")
	for i, q := range recent {
		recent[i].Query = cmp.Or(whole[q.Query], q.Query)
	}
	return recent, nil
}

// matchRecent returns the recent queries that a rule matches.
func matchRecent(rule deny.Compiled, recent []querystats.Total) *RecentMatches {
	byText := map[string]MatchedQuery{}
	for _, q := range recent {
		if !rule.MatchesQuery(q.Kind, q.Query, q.Caller.Dashboard) {
			continue
		}
		text := cmp.Or(q.Query, q.Kind)
		if !querystats.IsTruncated(text) {
			text = querystats.Shorten(text)
		}
		sum := byText[text]
		byText[text] = MatchedQuery{Query: text, Count: sum.Count + q.Count, CPUSeconds: sum.CPUSeconds + q.CPUSeconds}
	}
	all := slices.AppendSeq([]MatchedQuery{}, maps.Values(byText))
	slices.SortFunc(all, func(a, b MatchedQuery) int {
		return cmp.Or(cmp.Compare(b.CPUSeconds, a.CPUSeconds), cmp.Compare(a.Query, b.Query))
	})
	return &RecentMatches{Total: len(all), Queries: all[:min(len(all), maxShownMatches)]}
}
