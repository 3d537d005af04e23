// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/internal/expiry"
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
	causeElsewhere = "long-term storage was not found; pass its bucket file with --long-term-storage"
	causeGone      = "missing from long-term storage: lost, expired or deleted since the backup"
	causeDeleted   = "rewritten for a delete after the backup, and the originals are gone"
	causeExpired   = "rewritten under a retention policy after the backup, and the originals are gone"
	causeRewritten = "rewritten after the backup without a record of the removed samples, and the originals are gone"
	causeNoRecord  = "replaced after the backup, and the owner record with the deletes is gone; --ignore-later-deletes reads the originals"
	causeNoCatalog = "possibly rewritten for a later delete, and the backup does not list the originals"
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
		text = fmt.Sprintf("%d blocks with %s %v", n, text, g.Blocks)
	}
	return text + ": " + g.Cause
}

// addGap records a block as a gap, or extends the previous gap if that is adjacent.
func (r *restorer) addGap(x catalog.Block, cause string) {
	r.result.Unchecked = append(r.result.Unchecked, Block{x.ULID, x.MinTime, x.MaxTime, x.Bytes()})
	if n := len(r.result.Gaps); n > 0 {
		last := &r.result.Gaps[n-1]
		if last.Cause == cause && last.MinTime <= x.MinTime && x.MinTime <= last.MaxTime {
			last.MaxTime, last.Blocks = max(last.MaxTime, x.MaxTime), append(last.Blocks, x.ULID)
			return
		}
	}
	r.result.Gaps = append(r.result.Gaps, Gap{x.MinTime, x.MaxTime, []ulid.ULID{x.ULID}, cause})
}

// gapsError returns an error for the gaps and the unreadable blocks, unless they are accepted.
func (r *restorer) gapsError() error {
	if r.AcceptGaps || len(r.result.Gaps)+len(r.skipped) == 0 {
		return nil
	}
	errs := []error{errors.New("the restore is incomplete; correct the causes below and restore again, or pass --accept-gaps")}
	for _, g := range r.result.Gaps {
		errs = append(errs, fmt.Errorf("possibly missing: %s", g))
	}
	if len(r.skipped) > 0 {
		errs = append(errs, fmt.Errorf("%d blocks could not be read; repair them or choose another backup with --backup:\n%w",
			len(r.skipped), errors.Join(r.skipped...)))
	}
	return errors.Join(errs...)
}

// findGaps accounts for each block that the backup refers to, and records a gap for those whose
// samples are neither available nor excluded on purpose. It returns the blocks that hold the
// available samples.
func (r *restorer) findGaps(ctx context.Context) (holders []catalog.Block) {
	intact := sync.OnceValue(func() map[ulid.ULID]bool { return r.intactInTarget(ctx) })
	for _, x := range r.references {
		everySample := expiry.Policy{{Cutoff: x.MaxTime}}
		switch {
		case hasBlock(r.source.Catalog.Blocks, x.ULID):
			holders = append(holders, x)
		case x.MinTime > r.until():
			r.result.AfterUntil++
		case x.MaxTime <= r.cutoff():
			r.plan.Expired++
		case r.excludes(everySample, x):
		case r.deletes(asForeign(x)).CoversBlock(x):
			r.result.MoreDeleted = true
		case r.queriesBlock(x) && intact()[x.ULID]:
			r.plan.Served++
		default:
			successor, cause := r.successorOf(x)
			if cause != "" {
				r.addGap(x, cause)
			} else if !hasBlock(holders, successor.ULID) {
				holders = append(holders, successor)
			}
		}
	}
	if b := r.plan.Backup; r.IgnoreLaterDeletes && b.LongTerm == nil && b.Retention == nil {
		r.findUnlistedGaps()
	}
	return holders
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
		cause = causeElsewhere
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
	if o.Removals.NewestDelete > b.Index {
		if r.IgnoreLaterDeletes {
			return causeDeleted
		}
		r.result.MoreDeleted = true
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
