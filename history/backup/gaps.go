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

	"github.com/dustin/go-humanize/english"
	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/compaction"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// Gap is a time range that may lack samples which nobody chose to leave out. Times are in
// milliseconds, and MaxTime is exclusive. Both are 0 if only Cause describes the range.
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
	causeResumed     = "subject to a delete after the backup, and restored by an earlier run"
	causeHole        = "either the source had none, or their blocks are lost"
)

// maxNamedBlocks limits the length of the description of a gap.
const maxNamedBlocks = 10

// String describes the gap in one line.
func (g Gap) String() string {
	if g.MinTime == 0 && g.MaxTime == 0 && len(g.Blocks) == 0 && g.Cause != "" { // It has no time range.
		return g.Cause
	}
	text := fmt.Sprintf("samples from %s to %s", timeutil.FormatMillis(g.MinTime), timeutil.FormatMillis(g.MaxTime))
	switch n := len(g.Blocks); {
	case n > maxNamedBlocks:
		text = fmt.Sprintf("%d blocks with %s, the first of them %v", n, text, g.Blocks[:maxNamedBlocks])
	case n > 0:
		text = fmt.Sprintf("%s with %s %v", english.Plural(n, "block", ""), text, g.Blocks)
	}
	return text + ": " + g.Cause
}

// gapFinder finds the samples that the source should have but lacks, and the cause of each gap.
type gapFinder struct {
	opts   *Restore
	source *restoreSource
	target *restoreTarget
	served *servedFilter
	report *restoreReport
}

// findHoles records the wanted time ranges between the sorted parts of a source without a backup.
func (g *gapFinder) findHoles(parts []blockRange) {
	if g.source.backup != nil || len(parts) == 0 {
		return
	}
	const minHole = compaction.Partition / 2 // The blocks of Prometheus begin at their first sample.
	end := parts[0].mint
	for _, p := range parts {
		wanted := p.mint > g.target.cutoff() && end <= g.opts.until()
		if wanted && p.mint-end >= minHole {
			g.report.result.Holes = append(g.report.result.Holes, Gap{MinTime: end, MaxTime: p.mint, Cause: causeHole})
		}
		end = max(end, p.maxt+1)
	}
}

// findGaps accounts for each block that the backup refers to, and records a gap for those whose
// samples are neither available nor excluded on purpose. It returns the blocks that hold the
// available samples.
func (g *gapFinder) findGaps(ctx context.Context) (holders []bucket.Block) {
	needed := slices.Clone(g.source.references)
	emptied := sync.OnceValue(func() map[ulid.ULID]*bucket.Origin { return g.readEmptied(ctx) })
	for i := 0; i < len(needed); i++ {
		x := needed[i]
		if hasBlock(g.source.catalog().Blocks, x.ULID) {
			holders = append(holders, x)
			continue
		}
		successor, cause := g.successorOf(x)
		switch unwanted := g.whyUnwanted(x); {
		case unwanted != "":
			if cause != "" || unwanted == causeAllDeleted { // Otherwise the successor is counted.
				g.report.addUncounted(x, unwanted)
			}
		case g.served.leaveToTarget(ctx, x):
		case cause == "":
			o := g.source.meta(successor.ULID).Origin()
			g.recordRewrite(x, o)
			needed = appendParts(needed, x, o)
			if !hasBlock(holders, successor.ULID) {
				holders = append(holders, successor)
			}
		default:
			o := emptied()[x.ULID]
			if o != nil {
				cause = g.whyIncomplete(o, x)
			}
			if cause != "" {
				g.report.addGap(x, cause)
				continue
			}
			g.recordRewrite(x, o)
			needed = appendParts(needed, x, o)
		}
	}
	if g.opts.IgnoreLaterDeletes && g.source.backup != nil && g.source.backup.unknown.catalog {
		g.findUnlistedGaps()
	}
	return holders
}

// readEmptied returns the origins in the deletion marks of the blocks that had no samples left, by
// source block. Such a mark is never deleted, and counts as a successor without samples.
func (g *gapFinder) readEmptied(ctx context.Context) map[ulid.ULID]*bucket.Origin {
	ids := slices.Collect(maps.Keys(g.source.longTerm.contents.Parts))
	for _, m := range g.source.longTerm.contents.Marked {
		ids = append(ids, m.ULID)
	}
	slices.SortFunc(ids, ulid.ULID.Compare) // The newest block of a source wins.
	origins := map[ulid.ULID]*bucket.Origin{}
	for _, id := range ids {
		mark, err := bucket.ReadMark(ctx, g.source.longTerm.from, id)
		if err != nil {
			g.opts.Logger.Warn("Cannot read a deletion mark; deleted samples may be reported as a gap", "block", id, "err", err)
		}
		if mark == nil || mark.Proof == nil || !g.source.backup.sharesLog(mark.Proof.Origin) {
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
func appendParts(needed []bucket.Block, x bucket.Block, o *bucket.Origin) []bucket.Block {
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
func (g *gapFinder) whyUnwanted(x bucket.Block) string {
	everySample := expiry.Policy{{Cutoff: x.MaxTime}}
	switch {
	case x.MinTime > g.opts.until():
		return causeLater
	case x.MaxTime <= g.target.cutoff():
		return causeAged
	case g.excludes(everySample, x):
		return causePolicy
	case g.source.deletes(asForeign(x)).CoversBlock(x):
		return causeAllDeleted
	}
	return ""
}

// recordRewrite records x as uncounted if its successor, of the origin o, reflects a later delete.
func (g *gapFinder) recordRewrite(x bucket.Block, o *bucket.Origin) {
	switch {
	case o == nil || o.Removals.NewestDelete <= g.source.backup.Index:
	case g.source.meta(x.ULID) != nil && !g.source.hasRecord():
		g.report.addUncounted(x, causeNoRecord)
	default:
		g.report.addUncounted(x, causeDeleted)
	}
}

// findUnlistedGaps records the blocks that may reflect a later delete, for a backup of a release
// that recorded no catalog.
func (g *gapFinder) findUnlistedGaps() {
	for _, x := range g.source.catalog().Blocks {
		reflects := func(m bucket.Mask) bool { return m.Index <= x.Index && x.Overlaps(m.Mint, m.Maxt) }
		if x.MinTime < g.source.kept && slices.ContainsFunc(g.source.later.Masks, reflects) {
			g.report.addGap(x, causeNoCatalog)
		}
	}
}

// successorOf returns a block that has all wanted samples of x, or else the cause of the gap.
func (g *gapFinder) successorOf(x bucket.Block) (_ bucket.Block, cause string) {
	longTerm := g.source.longTerm
	switch {
	case longTerm.contents.Unreadable[x.ULID] != nil:
		cause = longTerm.contents.Unreadable[x.ULID].Error()
	case !g.source.hasRecord() && longTerm.lacks(longTerm.recovered.Listed) == len(longTerm.recovered.Listed):
		cause = fmt.Sprintf(causeElsewhere, strings.Join(g.source.tried, " or "))
	default:
		cause = causeGone
	}
	for _, s := range g.source.catalog().Blocks {
		m := g.source.meta(s.ULID)
		isParent := func(p tsdb.BlockDesc) bool { return p.ULID == x.ULID }
		if !slices.Contains(m.Sources(), x.ULID) && !slices.ContainsFunc(m.Compaction.Parents, isParent) {
			continue
		}
		if cause = g.whyIncomplete(m.Origin(), x); cause == "" {
			return s, ""
		}
	}
	if g.source.meta(x.ULID) != nil && !g.source.hasRecord() && !g.opts.IgnoreLaterDeletes {
		cause = causeNoRecord
	}
	return bucket.Block{}, cause
}

// whyIncomplete returns why a successor with the origin o may lack wanted samples of x, or "".
func (g *gapFinder) whyIncomplete(o *bucket.Origin, x bucket.Block) string {
	if o == nil { // A compaction by Thanos keeps all samples.
		return ""
	}
	b := g.source.backup
	if !b.sharesLog(o) || o.Removals == nil || o.Removals.KnownAfter > b.Index {
		return causeRewritten
	}
	for index, applied := range o.Removals.Expired {
		if index > b.Index && !g.excludes(applied, x) {
			return causeExpired
		}
	}
	if o.Removals.NewestDelete > b.Index && g.opts.IgnoreLaterDeletes {
		return causeDeleted
	}
	return ""
}

// excludes reports whether the samples of x that p expires are unwanted, because the source did not
// serve them at its backup, or because the target's policy expires them too.
func (g *gapFinder) excludes(p expiry.Policy, x bucket.Block) bool {
	p = slices.Clone(p)
	for i, rule := range p {
		p[i].Cutoff = min(rule.Cutoff, x.MaxTime)
		if rule.Cutoff <= x.MinTime {
			p[i].Cutoff = expiry.NoCutoff
		}
	}
	return g.source.backup.RetentionPolicy.Covers(p) || g.target.policy().Covers(p)
}
