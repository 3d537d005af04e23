// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package consistency

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// compare sets the result of r. The FSM's tables and each time range are compared separately. The
// hash of a majority of the nodes that returned one is taken as correct.
func compare(r *protocol.DigestReport) {
	keepOneIndex(r)
	differs := map[string]bool{}
	for part := -1; part < len(r.Ranges); part++ {
		for _, id := range minority(r, part) {
			differs[id] = true
		}
	}
	for i := range r.Nodes {
		r.Nodes[i].Differs = differs[r.Nodes[i].ID]
	}
	r.Differing = slices.Sorted(maps.Keys(differs))
	r.Result = resultIfEqual(r)
	if len(differs) > 0 {
		r.Result = Mismatch
	}
}

// resultIfEqual returns the result for the case that no hashes differ.
func resultIfEqual(r *protocol.DigestReport) string {
	switch {
	case slices.ContainsFunc(r.Nodes, hasFailed):
		return Failed
	case slices.ContainsFunc(r.Nodes, isAbsent):
		return Incomplete
	}
	return Equal
}

// keepOneIndex discards hashes that were computed at a later index than the earliest one. If the
// proposal was retried after a lost response, the entry is in the log twice, and a member that
// skipped the first entry has hashed at the second.
func keepOneIndex(r *protocol.DigestReport) {
	first := uint64(math.MaxUint64)
	for _, d := range r.Nodes {
		if hashOf(d, -1) != "" {
			first = min(first, d.Result.Index)
		}
	}
	if first == math.MaxUint64 {
		return
	}
	r.Index = first
	for i := range r.Nodes {
		if d := &r.Nodes[i]; hashOf(*d, -1) != "" && d.Result.Index != first {
			d.Missing, d.Result = errSkipped.Error(), nil
		}
	}
}

// minority returns the nodes that differ from the majority in one part, or all nodes with a hash if
// there is no majority.
func minority(r *protocol.DigestReport, part int) []string {
	groups := map[string][]string{}
	total := 0
	for _, d := range r.Nodes {
		if h := hashOf(d, part); h != "" {
			groups[h] = append(groups[h], d.ID)
			total++
		}
	}
	var out []string
	for _, ids := range groups {
		if 2*len(ids) <= total {
			out = append(out, ids...)
		}
	}
	return out
}

// hasFailed reports whether the node could not read its data.
func hasFailed(d protocol.DigestNode) bool {
	return d.Result != nil && d.Result.Err != "" && !d.Result.Busy
}

// isAbsent reports whether the node was unreachable or too busy to compute the digest.
func isAbsent(d protocol.DigestNode) bool { return d.Result == nil || d.Result.Busy }

// hashOf returns the node's hash of the given range, or of the tables if part is -1. It returns "" if
// the node has none.
func hashOf(d protocol.DigestNode, part int) string {
	if d.Result == nil || d.Result.Err != "" || part >= len(d.Result.Ranges) {
		return ""
	}
	if part < 0 {
		return d.Result.StateHash
	}
	x := d.Result.Ranges[part]
	return fmt.Sprintf("%s/%d/%d", x.Hash, x.Series, x.Samples)
}

// hashesOf formats the node's result for logging.
func hashesOf(d protocol.DigestNode) string {
	switch {
	case d.Result == nil:
		return d.Missing
	case d.Result.Err != "":
		return d.Result.Err
	}
	parts := []string{"tables " + d.Result.StateHash}
	for _, x := range d.Result.Ranges {
		parts = append(parts, fmt.Sprintf("[%d, %d] %s of %d samples in %d series", x.Mint, x.Maxt, x.Hash, x.Samples, x.Series))
	}
	return strings.Join(parts, ", ")
}
