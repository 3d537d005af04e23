// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/history/ship"
	"github.com/deucaliondb/deucalion/storage"
)

// belongsOnNodes reports whether a block range is imported even if the target serves it from its
// bucket, so that recent samples stay available during an outage of the bucket. Under a size limit,
// only the samples that the source's nodes held can be expected to fit.
func (r *restorer) belongsOnNodes(p blockRange) bool {
	return p.maxt >= r.localCutoff() && (!p.longTerm || !r.result.SizeLimit)
}

// queriesBlock reports whether the target cluster queries the block x of long-term storage, and
// hides no more of it than the restore would. Blocks are immutable, so this needs no comparison.
func (r *restorer) queriesBlock(x catalog.Block) bool {
	i := slices.IndexFunc(r.served, func(b catalog.Block) bool { return b.ULID == x.ULID })
	bucketRemoved := r.target.Retention != nil && !r.hasBucket() // The catalog outlives the bucket.
	if i < 0 || bucketRemoved || !r.served[i].Readable() || r.served[i].Replica != x.Replica {
		return false
	}
	target := catalog.Catalog{Masks: r.target.LongTerm.Deletes, InheritedMasks: r.target.LongTerm.Inherited}
	applied := r.deletes(x)
	for _, d := range append(target.Pending(r.served[i]), target.Inherited(r.served[i])...) {
		if !slices.ContainsFunc(applied, func(a storage.Deletion) bool {
			return a.Mint == d.Mint && a.Maxt == d.Maxt && fmt.Sprint(a.Selectors) == fmt.Sprint(d.Selectors)
		}) {
			return false
		}
	}
	return true
}

// intactInTarget returns the blocks that the target cluster finds in its bucket at this moment. Its
// catalog is no proof, because it learns of a loss only at the next listing.
func (r *restorer) intactInTarget(ctx context.Context) map[ulid.ULID]bool {
	inventory, err := get[ship.Inventory](ctx, r.node, "api/v1/admin/bucket/blocks", nil)
	if err != nil {
		r.Logger.Warn("Cannot list the bucket of the target cluster", "err", err)
		return nil
	}
	intact := map[ulid.ULID]bool{}
	for _, b := range inventory.Blocks {
		intact[b.ULID] = strings.HasPrefix(b.State, "ok")
	}
	return intact
}

// withoutServed removes the blocks whose samples the target cluster already serves, because an
// import would upload them to its bucket a second time.
func (r *restorer) withoutServed(ctx context.Context, staged []stagedBlock) []stagedBlock {
	var err error
	return slices.DeleteFunc(staged, func(b stagedBlock) bool {
		local := slices.ContainsFunc(b.parts, r.belongsOnNodes)
		if r.result.SizeLimit { // One block of the backup must not pull days of history onto the nodes.
			local = !slices.ContainsFunc(b.parts, func(p blockRange) bool { return !r.belongsOnNodes(p) })
		}
		if local || !r.hasBucket() || err != nil {
			return false
		}
		var d difference
		if err = r.diff(ctx, b, &d); err != nil {
			r.Logger.Warn("Cannot tell which samples the target cluster already serves; importing the blocks", "err", err)
		}
		if err != nil || d != (difference{}) {
			return false
		}
		r.result.Identical += len(b.parts)
		return true
	})
}
