// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/history/bucket"
)

// Two kinds of intact blocks hold history that the cluster does not query: those with labels that it
// no longer has, and downsampled ones. There can be thousands, so their gaps cover whole time ranges,
// and an operator forgets them as a group.

// groupOf returns the Group, Downsampled and Cause of the gaps that stand for an unreadable block. ok
// is false if the block belongs to another cluster, or if its labels have been forgotten.
func (id identity) groupOf(m *bucket.Meta, forgotten []string) (g bucket.Gap, ok bool) {
	writer := id.writerLabels(m.Thanos.Labels)
	former, isFormer := id.formerOf(m)
	if !isFormer && !id.hasOwnLabels(m.Thanos.Labels) {
		return g, false
	}
	if isFormer && !id.keepsQuerying(former) {
		g.Group = fmt.Sprintf("%s until %d", writer, former.Until)
		g.Cause = fmt.Sprintf("blocks with the labels %[1]s no longer match the cluster's external labels; if they are its history, "+
			"run `deucalion bucket adopt --match='%[1]s'`, and otherwise `deucalion bucket forget` for this block", writer)
	}
	if m.Thanos.Downsample.Resolution != 0 && !slices.Contains(forgotten, g.Group) {
		g.Group, g.Downsampled = "downsampled "+writer.String(), true
		g.Cause = "its time range has only downsampled blocks, which the cluster cannot query; " +
			"to accept that, run `deucalion bucket forget` for this block"
	}
	return g, g.Group != "" && !slices.Contains(forgotten, g.Group)
}

// groupGaps returns the gaps for the intact blocks that the cluster does not read. It must run once
// r.blocks is final.
func (r *review) groupGaps() (gaps []bucket.Gap) {
	listed := map[ulid.ULID]bool{}
	for _, b := range r.blocks {
		listed[b.ULID] = true
	}
	var groups []bucket.Gap
	members := map[bucket.Gap][]bucket.Block{}
	for _, id := range slices.SortedFunc(maps.Keys(r.seen), ulid.ULID.Compare) {
		o := r.seen[id]
		if listed[id] || o.meta == nil || o.marked() {
			continue
		}
		b, readable := r.classify(o.meta)
		group, ok := r.groupOf(o.meta, r.base.Forgotten)
		if readable || !ok {
			continue
		}
		if members[group] == nil {
			groups = append(groups, group)
		}
		members[group] = append(members[group], b)
	}
	for _, group := range groups {
		for _, missing := range r.missingRanges(members[group], group.Downsampled) {
			i := slices.IndexFunc(members[group], func(b bucket.Block) bool { return b.Overlaps(missing.From, missing.To-1) })
			g := group
			g.ULID, g.Range = members[group][i].ULID, missing
			gaps = append(gaps, g)
		}
	}
	return gaps
}

// missingRanges returns the time ranges in which queries lack the samples of the excluded blocks.
func (r *review) missingRanges(excluded []bucket.Block, downsampled bool) (missing bucket.Ranges) {
	for _, x := range rangesOf(excluded) {
		missing = append(missing, bucket.Range(x))
	}
	if downsampled {
		for _, raw := range rangesOf(r.blocks) {
			missing = missing.Remove(bucket.Range(raw))
		}
	}
	return missing.Remove(bucket.Range{From: math.MinInt64, To: r.horizon})
}

// reportGroups adds the groupGaps to the state, and logs the new groups.
func (r *review) reportGroups() {
	logged := map[string]bool{}
	for _, g := range r.base.Gaps {
		logged[g.Group] = true
	}
	for _, g := range r.groupGaps() {
		r.state.Gaps = append(r.state.Gaps, g)
		if !logged[g.Group] {
			logged[g.Group] = true
			r.logger.Warn("Queries leave out blocks in object storage, and carry a warning", "example", g.ULID, "cause", g.Cause)
		}
	}
}

// withoutDownsampled returns the gaps whose blocks have samples that the cluster could read.
func withoutDownsampled(gaps []bucket.Gap) []bucket.Gap {
	return slices.DeleteFunc(slices.Clone(gaps), func(g bucket.Gap) bool { return g.Downsampled })
}
