// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"cmp"
	"maps"
	"slices"

	"github.com/deucaliondb/deucalion/fsm/deny"
	"github.com/deucaliondb/deucalion/storage/querystats"
)

// maxShownMatches limits the queries in RecentMatches.
const maxShownMatches = 10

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
