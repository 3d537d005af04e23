// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
)

// servedFilter finds the blocks that need no import, because the target cluster already serves
// their samples from its bucket.
type servedFilter struct {
	source *restoreSource
	target *restoreTarget
	report *restoreReport
	logger *slog.Logger

	inventory map[ulid.ULID]shipper.BlockInfo // Nil until it is needed.
}

// belongsOnNodes reports whether a block range is imported even if the target serves it from its
// bucket, so that recent samples stay available during an outage of the bucket. Under a size limit,
// only the samples that the source's nodes held can be expected to fit.
func (f *servedFilter) belongsOnNodes(p blockRange) bool {
	return p.maxt >= f.target.localCutoff() && (!p.longTerm || !f.target.sizeLimit)
}

// queriesBlock reports whether the target cluster queries the block x of long-term storage, and
// hides no more of it than the restore would. Blocks are immutable, so this needs no comparison.
func (f *servedFilter) queriesBlock(x bucket.Block) bool {
	i := slices.IndexFunc(f.target.bucketBlocks, func(b bucket.Block) bool { return b.ULID == x.ULID })
	if i < 0 || !f.target.hasBucket() { // The catalog outlives the bucket.
		return false
	}
	served := f.target.bucketBlocks[i]
	if !served.Readable() || served.Replica != x.Replica {
		return false
	}
	if served.MinTime > x.MinTime || served.MaxTime < x.MaxTime {
		return false
	}
	target := bucket.Catalog{Masks: f.target.state.LongTerm.Deletes, InheritedMasks: f.target.state.LongTerm.Inherited}
	applied := f.source.deletes(x)
	for _, d := range append(target.Pending(served), target.Inherited(served)...) {
		if !slices.ContainsFunc(applied, func(a storage.Deletion) bool {
			return a.Mint == d.Mint && a.Maxt == d.Maxt && fmt.Sprint(a.Selectors) == fmt.Sprint(d.Selectors)
		}) {
			return false
		}
	}
	return true
}

// leaveToTarget reports whether the block x needs no import, because the target cluster queries it
// and has just checked the sizes of its objects. A corrupt copy is recorded as a failure. An import
// would not help, because queries would still read that copy.
func (f *servedFilter) leaveToTarget(ctx context.Context, x bucket.Block) bool {
	if !f.queriesBlock(x) {
		return false
	}
	if f.inventory == nil {
		f.readInventory(ctx)
	}
	switch info := f.inventory[x.ULID]; {
	case strings.HasPrefix(info.State, "ok"), info.State == bucket.NoMeta.String(): // Queries need no meta.json.
		f.report.plan.Served++
	case !info.Needed, strings.HasPrefix(info.State, "unreachable"):
		return false
	default:
		f.report.skipped = append(f.report.skipped, fmt.Errorf("block %s (%s to %s) in the bucket of the target cluster: %s; "+
			`replace its objects and run "deucalion bucket verify", or move it out and run "deucalion bucket forget"`,
			x.ULID, timeutil.FormatMillis(x.MinTime), timeutil.FormatMillis(x.MaxTime), info.State))
	}
	return true
}

// withOverriding adds to parts the ranges of the served blocks that take precedence over them.
// Without those, a merge would yield values that the source never served. The result is sorted by time.
func (f *servedFilter) withOverriding(parts, served []blockRange) []blockRange {
	// A range that is added can itself be overridden, so the lowest precedence comes first.
	for _, x := range slices.Backward(slices.SortedFunc(slices.Values(served), comparePrecedence)) {
		mint, maxt := int64(math.MaxInt64), int64(math.MinInt64)
		for _, p := range parts {
			overlap := x.clip(p.bounds())
			if x.entry.Mirror && !p.longTerm { // The backup's first block spans time for which it has no samples.
				overlap.mint = max(overlap.mint, f.source.kept)
			}
			if overlap.mint <= overlap.maxt && comparePrecedence(x, p) < 0 {
				mint, maxt = min(mint, overlap.mint), max(maxt, overlap.maxt)
			}
		}
		if mint <= maxt {
			x.served = true
			parts = append(parts, x.clip(mint, maxt))
		}
	}
	slices.SortStableFunc(parts, func(a, b blockRange) int { return cmp.Compare(a.mint, b.mint) })
	return parts
}

// countUnserved omits the ranges of withOverriding, which the plan already counts as served.
func countUnserved(parts []blockRange) (n int) {
	for _, p := range parts {
		if !p.served {
			n++
		}
	}
	return n
}

// readInventory has the target cluster list its bucket, as "deucalion bucket ls" does.
func (f *servedFilter) readInventory(ctx context.Context) {
	defer progress.Begin(ctx, "Checking the bucket of the target cluster", 0, "blocks").End()
	f.inventory = map[ulid.ULID]shipper.BlockInfo{}
	all, err := get[shipper.Inventory](ctx, f.target.node, "api/v1/admin/bucket/blocks", nil)
	if err != nil {
		f.logger.Warn("The target cluster cannot check the blocks in its bucket; reading the source instead", "err", err)
		return
	}
	for _, info := range all.Blocks {
		f.inventory[info.ULID] = info
	}
}

// withoutServed removes the blocks whose samples the target cluster already serves, because an
// import would upload them to its bucket a second time.
func (f *servedFilter) withoutServed(ctx context.Context, staged []*stagedBlock) []*stagedBlock {
	var err error
	return slices.DeleteFunc(staged, func(b *stagedBlock) bool {
		local := slices.ContainsFunc(b.parts, f.belongsOnNodes)
		if f.target.sizeLimit { // One block of the backup must not pull days of history onto the nodes.
			local = !slices.ContainsFunc(b.parts, func(p blockRange) bool { return !f.belongsOnNodes(p) })
		}
		if local || !f.target.hasBucket() || err != nil {
			return false
		}
		var d difference
		if err = f.target.diff(ctx, b, f.target.cutoff(), &d); err != nil {
			f.logger.Warn("Cannot tell which samples the target cluster already serves; importing the blocks", "err", err)
		}
		if err != nil || d != (difference{}) {
			return false
		}
		f.report.result.Identical += countUnserved(b.parts)
		return true
	})
}
