// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"bytes"
	"context"
	"math"
	"time"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// A node that was only cut off causes no outage, but it marks its return in the log. A feed treats that
// mark like the end of an outage, with the offers of that node and less patience.

const (
	// returnPatience replaces offerPatience, because the rest of the cluster has had no fault.
	returnPatience = 3 * time.Second
	// returnMargin is how far the samples of an island may reach beyond its mark. Later ones belong to
	// a later return, and must not overtake the log in between.
	returnMargin = time.Minute
)

// returnedNodes returns the nodes whose return an entry marks.
func returnedNodes(data []byte) []string {
	mayBeMark := entry.KindOf(data) == entry.KindAppend && !entry.AddsData(data)
	if !mayBeMark || !bytes.Contains(data, []byte(kv.IslandReturns.Prefix())) {
		return nil
	}
	var e entry.Append
	_, payload, err := entry.Open(data)
	if err == nil {
		err = e.Decode(payload)
	}
	if err != nil {
		return nil // The feed reports the error when it reads the entry.
	}
	return kv.IslandReturns.IDs(kv.Snapshot(e.Claim.Values))
}

// passReturn sends the merged samples of a node, if the entry at index marks its return.
func (f *feed) passReturn(ctx context.Context, index uint64, data []byte) {
	for _, node := range returnedNodes(data) {
		markedAt, _ := f.log.AppendedAt(index)
		responds := f.shipper.opts.Islands.AwaitReturn(ctx, node, markedAt)
		if !responds || ctx.Err() != nil {
			return
		}
		until := min(markedAt.Add(returnMargin).UnixMilli(), f.nextOutage(math.MinInt64))
		f.sendOffers(ctx, &outageSender{feed: f, until: until, nodes: []string{node}}, returnPatience)
	}
}
