// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/internal/lifecycle/expiry"
	"github.com/deucaliondb/deucalion/internal/util/plural"
	"github.com/deucaliondb/deucalion/storage/plan"
)

// Gap is a time range that may lack samples which nobody chose to leave out. Times are in
// milliseconds, and MaxTime is exclusive.
type Gap struct {
	MinTime, MaxTime int64
	// Blocks are the affected blocks, if they are known.
	Blocks []ulid.ULID
	Cause  string
}

// The causes of gaps in long-term storage.
const (
	causeElsewhere = "long-term storage was not found in %s; pass its bucket file with --long-term-storage"
	causeGone      = "missing from long-term storage: lost, expired or deleted since the backup"
	causeDeleted   = "rewritten for a delete after the backup, and the originals are gone"
	causeExpired   = "rewritten under a retention policy after the backup, and the originals are gone"
	causeRewritten = "rewritten after the backup without a record of the removed samples, and the originals are gone"
	causeNoRecord  = "replaced after the backup, and the owner record with the deletes is gone; --ignore-later-deletes reads the originals"
	causeNoCatalog = "possibly rewritten for a later delete, and the backup does not list the originals"
)

// The causes in Result.Uncounted, besides causeDeleted and causeNoRecord, and in Result.Holes.
const (
	causeAged        = "older than the retention, and not found in long-term storage"
	causePolicy      = "expired under the retention policy, and not found in long-term storage"
	causeLater       = "later than --until, and not found in long-term storage"
	causeAllDeleted  = "deleted entirely after the backup, and not found in long-term storage"
	causeCountFailed = "subject to a delete after the backup, and not all readable"
	causeHole        = "either the source had none, or their blocks are lost"
)

// maxNamedBlocks limits the length of the description of a gap.
const maxNamedBlocks = 10

// String describes the gap in one line.
func (g Gap) String() string {
	text := fmt.Sprintf("samples from %s to %s", formatTime(g.MinTime), formatTime(g.MaxTime))
	switch n := len(g.Blocks); {
	case n > maxNamedBlocks:
		text = fmt.Sprintf("%d blocks with %s, the first of them %v", n, text, g.Blocks[:maxNamedBlocks])
	case n > 0:
		text = fmt.Sprintf("%s with %s %v", plural.Count(n, "block"), text, g.Blocks)
	}
	return text + ": " + g.Cause
}

// findHoles records the wanted time ranges between the sorted parts of a source without a backup.
func (r *restorer) findHoles(parts []blockRange) {
	if r.plan.Backup != nil || len(parts) == 0 {
		return
	}
	const minHole = plan.Partition / 2 // The blocks of Prometheus begin at their first sample.
	end := parts[0].mint
	for _, p := range parts {
		wanted := p.mint > r.cutoff() && end <= r.until()
		if wanted && p.mint-end >= minHole {
			r.result.Holes = append(r.result.Holes, Gap{MinTime: end, MaxTime: p.mint, Cause: causeHole})
		}
		end = max(end, p.maxt+1)
	}
}

// findGaps accounts for each block that the backup refers to, and records a gap for those whose
// samples are neither available nor excluded on purpose. It returns the blocks that hold the
// available samples.
func (r *restorer) findGaps(ctx context.Context) (holders []catalog.Block) {
	needed := slices.Clone(r.references)
	emptied := sync.OnceValue(func() map[ulid.ULID]*bucket.Origin { return r.readEmptied(ctx) })
	for i := 0; i < len(needed); i++ {
		x := needed[i]
		if hasBlock(r.source.Catalog.Blocks, x.ULID) {
			holders = append(holders, x)
			continue
		}
		successor, cause := r.successorOf(x)
		switch unwanted := r.whyUnwanted(x); {
		case unwanted != "":
			if cause != "" || unwanted == causeAllDeleted { // Otherwise the successor is counted.
				r.addUncounted(x, unwanted)
			}
		case r.leaveToTarget(ctx, x):
		case cause == "":
			o := r.metas[successor.ULID].Origin()
			r.recordRewrite(x, o)
			needed = appendParts(needed, x, o)
			if !hasBlock(holders, successor.ULID) {
				holders = append(holders, successor)
			}
		default:
			o := emptied()[x.ULID]
			if o != nil {
				cause = r.whyIncomplete(o, x)
			}
			if cause != "" {
				r.addGap(x, cause)
				continue
			}
			r.recordRewrite(x, o)
			needed = appendParts(needed, x, o)
		}
	}
	if b := r.plan.Backup; r.IgnoreLaterDeletes && b.LongTerm == nil && b.Retention == nil {
		r.findUnlistedGaps()
	}
	return holders
}

// readEmptied returns the origins in the deletion marks of the blocks that had no samples left, by
// source block. Such a mark is never deleted, and counts as a successor without samples.
func (r *restorer) readEmptied(ctx context.Context) map[ulid.ULID]*bucket.Origin {
	ids := slices.Collect(maps.Keys(r.contents.Parts))
	for _, m := range r.contents.Marked {
		ids = append(ids, m.ULID)
	}
	slices.SortFunc(ids, ulid.ULID.Compare) // The newest block of a source wins.
	origins := map[ulid.ULID]*bucket.Origin{}
	for _, id := range ids {
		mark, err := bucket.ReadMark(ctx, r.from, id)
		if err != nil {
			r.Logger.Warn("Cannot read a deletion mark; deleted samples may be reported as a gap", "block", id, "err", err)
		}
		if mark == nil || mark.Proof == nil || !r.plan.Backup.sharesLog(mark.Proof.Origin) {
			continue
		}
		origins[id] = mark.Proof.Origin
		for _, source := range mark.Proof.Sources {
			origins[source] = mark.Proof.Origin
		}
	}
	return origins
}

// appendParts adds the blocks to needed that replace x together with a successor of the origin o.
func appendParts(needed []catalog.Block, x catalog.Block, o *bucket.Origin) []catalog.Block {
	if o == nil {
		return needed
	}
	for _, p := range o.Removals.Parts {
		// A rewrite that was complete before x was written has taken no samples from x.
		if p.Index > x.Index && x.Overlaps(p.MinTime, p.MaxTime-1) && !hasBlock(needed, p.ULID) {
			part := x
			part.ULID, part.MinTime, part.MaxTime = p.ULID, p.MinTime, p.MaxTime
			needed = append(needed, part)
		}
	}
	return needed
}

// whyUnwanted returns why all samples of the missing block x are excluded on purpose, or "".
func (r *restorer) whyUnwanted(x catalog.Block) string {
	everySample := expiry.Policy{{Cutoff: x.MaxTime}}
	switch {
	case x.MinTime > r.until():
		return causeLater
	case x.MaxTime <= r.cutoff():
		return causeAged
	case r.excludes(everySample, x):
		return causePolicy
	case r.deletes(asForeign(x)).CoversBlock(x):
		return causeAllDeleted
	}
	return ""
}

// recordRewrite records x as uncounted if its successor, of the origin o, reflects a later delete.
func (r *restorer) recordRewrite(x catalog.Block, o *bucket.Origin) {
	switch {
	case o == nil || o.Removals.NewestDelete <= r.plan.Backup.Index:
	case r.metas[x.ULID] != nil && !r.source.HasRecord:
		r.addUncounted(x, causeNoRecord)
	default:
		r.addUncounted(x, causeDeleted)
	}
}

// findUnlistedGaps records the blocks that may reflect a later delete, for a backup of a release
// that recorded no catalog.
func (r *restorer) findUnlistedGaps() {
	for _, x := range r.source.Catalog.Blocks {
		reflects := func(m catalog.Mask) bool { return m.Index <= x.Index && x.Overlaps(m.Mint, m.Maxt) }
		if x.MinTime < r.kept && slices.ContainsFunc(r.later.Masks, reflects) {
			r.addGap(x, causeNoCatalog)
		}
	}
}

// successorOf returns a block that has all wanted samples of x, or else the cause of the gap.
func (r *restorer) successorOf(x catalog.Block) (_ catalog.Block, cause string) {
	switch {
	case r.contents.Unreadable[x.ULID] != nil:
		cause = r.contents.Unreadable[x.ULID].Error()
	case !r.source.HasRecord && r.lacks(r.source.Listed) == len(r.source.Listed):
		cause = fmt.Sprintf(causeElsewhere, strings.Join(r.tried, " or "))
	default:
		cause = causeGone
	}
	for _, s := range r.source.Catalog.Blocks {
		m := r.metas[s.ULID]
		isParent := func(p tsdb.BlockDesc) bool { return p.ULID == x.ULID }
		if !slices.Contains(m.Sources(), x.ULID) && !slices.ContainsFunc(m.Compaction.Parents, isParent) {
			continue
		}
		if cause = r.whyIncomplete(m.Origin(), x); cause == "" {
			return s, ""
		}
	}
	if r.metas[x.ULID] != nil && !r.source.HasRecord && !r.IgnoreLaterDeletes {
		cause = causeNoRecord
	}
	return catalog.Block{}, cause
}

// whyIncomplete returns why a successor with the origin o may lack wanted samples of x, or "".
func (r *restorer) whyIncomplete(o *bucket.Origin, x catalog.Block) string {
	if o == nil { // A compaction by Thanos keeps all samples.
		return ""
	}
	b := r.plan.Backup
	if !b.sharesLog(o) || o.Removals == nil || o.Removals.KnownAfter > b.Index {
		return causeRewritten
	}
	for index, applied := range o.Removals.Expired {
		if index > b.Index && !r.excludes(applied, x) {
			return causeExpired
		}
	}
	if o.Removals.NewestDelete > b.Index && r.IgnoreLaterDeletes {
		return causeDeleted
	}
	return ""
}

// excludes reports whether the samples of x that p expires are unwanted, because the source did not
// serve them at its backup, or because the target's policy expires them too.
func (r *restorer) excludes(p expiry.Policy, x catalog.Block) bool {
	p = slices.Clone(p)
	for i, rule := range p {
		p[i].Cutoff = min(rule.Cutoff, x.MaxTime)
		if rule.Cutoff <= x.MinTime {
			p[i].Cutoff = expiry.NoCutoff
		}
	}
	return r.plan.Backup.RetentionPolicy.Covers(p) || r.targetPolicy().Covers(p)
}
