// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querylists

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/deucaliondb/deucalion/api/fanout"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// Recent returns the clients' queries that are active or ranked on any node, with their whole
// text if the node still has it. It warns of the nodes that do not respond, because an overload must
// not prevent the rule that ends it.
func (h *Handler) Recent(ctx context.Context) (recent []querystats.Total, warnings []string) {
	ctx, cancel := context.WithTimeout(ctx, fanout.Timeout)
	defer cancel()
	lists, failures, err := fanout.AskAll(h.nodes.All(), func(id string) ([]querystats.Total, error) { return h.recentOn(ctx, id) })
	if err != nil {
		return nil, []string{"missing the recent queries: " + err.Error()}
	}
	for _, failure := range failures {
		warnings = append(warnings, "missing the recent queries of "+failure.Error())
	}
	return slices.Concat(lists...), warnings
}

func (h *Handler) recentOn(ctx context.Context, node string) ([]querystats.Total, error) {
	active, err := fanout.FetchAs[querystats.ActiveList](ctx, h.nodes, node, protocol.ActiveQueriesRoute, "")
	if err != nil {
		return nil, err
	}
	totals, err := fanout.FetchAs[querystats.Totals](ctx, h.nodes, node, protocol.QueryTotalsRoute, "maxLifetime="+querystats.MaxLifetime.String())
	if err != nil {
		return nil, err
	}
	recent := slices.Collect(maps.Values(totals))
	for _, q := range active.Queries {
		recent = append(recent, querystats.Total{Subject: q.Subject, Caller: q.Caller, Cost: querystats.Cost{Count: 1}})
	}
	recent = slices.DeleteFunc(recent, func(q querystats.Total) bool { return q.Kind == readbudget.KindRule })
	// After an error, the long queries stay truncated, as do those that the node has forgotten.
	whole, _ := fanout.FetchAs[map[string]string](ctx, h.nodes, node, protocol.LongQueriesRoute, "")
	for i, q := range recent {
		recent[i].Query = cmp.Or(whole[q.Query], q.Query)
	}
	return recent, nil
}
