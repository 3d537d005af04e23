// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/url"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// compareInParts compares a time range from its end, one part at a time, and merges the reports. So
// the nodes hold on to few blocks, and an interruption costs only one part.
func compareInParts(ctx context.Context, node client.Endpoint, start, end string, stderr io.Writer) (*protocol.DigestReport, error) {
	form := url.Values{"start": {start}, "end": {end}, "partial": {"true"}}
	var total *protocol.DigestReport
	for {
		part, err := client.PostForm[protocol.DigestReport](ctx, node, "api/v1/admin/cluster/digest", form)
		if err != nil && total != nil {
			return nil, fmt.Errorf("%w; to compare the rest, repeat the command with --end=%s", err, form.Get("end"))
		}
		if err != nil {
			return nil, err
		}
		if total != nil || part.Partial {
			fmt.Fprintf(stderr, "%s: %s\n", describePart(part, total == nil), part.Result)
		}
		total = mergeDigests(total, part)
		if !part.Partial {
			return total, nil
		}
		form.Set("end", client.Seconds(part.Ranges[0].Mint-1))
	}
}

func describePart(part *protocol.DigestReport, isNewest bool) string {
	x := part.Ranges[0]
	switch {
	case isNewest:
		return "from " + timeutil.FormatMillis(x.Mint) + " on"
	case part.Partial:
		return "from " + timeutil.FormatMillis(x.Mint) + " to " + timeutil.FormatMillis(x.Maxt)
	}
	return "up to " + timeutil.FormatMillis(x.Maxt)
}

// mergeDigests adds the report of an earlier part to total, which may be nil. The worse result wins.
func mergeDigests(total, part *protocol.DigestReport) *protocol.DigestReport {
	if total == nil {
		return part
	}
	severity := []string{consistency.Equal, consistency.Incomplete, consistency.Failed, consistency.Mismatch}
	if slices.Index(severity, part.Result) > slices.Index(severity, total.Result) {
		total.Result = part.Result
	}
	total.Index = part.Index
	total.Differing = slices.Compact(slices.Sorted(slices.Values(append(total.Differing, part.Differing...))))
	for _, n := range part.Nodes {
		i := slices.IndexFunc(total.Nodes, func(known protocol.DigestNode) bool { return known.ID == n.ID })
		if i < 0 {
			i = len(total.Nodes)
			total.Nodes = append(total.Nodes, protocol.DigestNode{ID: n.ID, Missing: "it has joined during the check"})
			total.Result = severity[max(slices.Index(severity, total.Result), slices.Index(severity, consistency.Incomplete))]
		}
		mergeNodeDigests(&total.Nodes[i], n)
	}
	return total
}

func mergeNodeDigests(total *protocol.DigestNode, part protocol.DigestNode) {
	total.Differs = total.Differs || part.Differs
	total.Missing = cmp.Or(total.Missing, part.Missing)
	hasHash := func(n protocol.DigestNode) bool { return n.Result != nil && len(n.Result.Ranges) > 0 }
	switch {
	case !hasHash(*total):
	case !hasHash(part):
		total.Result = part.Result
	default:
		sum, x := &total.Result.Ranges[0], part.Result.Ranges[0]
		sum.Mint, sum.Samples = x.Mint, sum.Samples+x.Samples
		sum.Series = max(sum.Series, x.Series) // The number of distinct series in all parts is unknown.
		sum.Hash = fmt.Sprintf("%016x", xxhash.Sum64String(sum.Hash+x.Hash))
		total.Result.StateHash = part.Result.StateHash
		total.Result.Seconds += part.Result.Seconds
	}
}
