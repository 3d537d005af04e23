// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"errors"
	"slices"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
)

// "deucalion recover --clone" gives a copy of a cluster an unrelated ID, but the copy still has the
// catalog of the original. Its first leader disowns that catalog before it runs any task. The clone
// then uploads nothing while it shares both the bucket and the external labels with the original,
// because the original would query those blocks.

var errSharedWithOriginal = errors.New("this cluster is a clone, and uploads nothing while it has the bucket and the external labels of its original; " +
	"change either, or run `deucalion bucket adopt` if the original is gone")

// hasCatalogOfOriginal reports whether c was written by a cluster that the cluster id does not replace.
func hasCatalogOfOriginal(c bucket.Catalog, id string) bool {
	related := func(earlier string) bool { return sameCluster(earlier, id) }
	return len(c.Clusters) > 0 && !slices.ContainsFunc(c.Clusters, related)
}

// disown leaves the blocks, the uploads in flight and the owner record to the original. The local
// samples from oldest on become due for an upload, as in a new cluster.
func (e *edit) disown(oldest int64) {
	e.state = bucket.State{Listed: e.state.Listed, ClonedScope: e.state.InheritedFor}
	e.blocks = slices.DeleteFunc(e.blocks, func(b bucket.Block) bool { return b.Proof != 0 })
	for i := range e.blocks {
		e.blocks[i].Owner, e.blocks[i].Mirror = bucket.Foreign, false
	}
	for _, id := range e.base.Uploading {
		kv.HistoryUploading.Delete(&e.changes, id.String())
	}
	e.markDirty(oldest, e.until-1)
}

// sharesWithOriginal reports whether a clone's blocks under the given scope may reach its original.
func sharesWithOriginal(state bucket.State, blocks []bucket.Block, scope bucket.Scope) bool {
	listed := state.InheritedFor == scope
	isForeign := func(b bucket.Block) bool { return b.Owner == bucket.Foreign && b.Proof == 0 }
	return state.ClonedScope == scope && (!listed || slices.ContainsFunc(blocks, isForeign))
}

// forgetOriginal ends the restriction of a clone once a listing shows no block of the original, so that
// the foreign blocks of a later writer do not stop the uploads.
func (e *edit) forgetOriginal(scope bucket.Scope) {
	if e.state.ClonedScope == scope && !sharesWithOriginal(e.state, e.blocks, scope) {
		e.state.ClonedScope = 0
	}
}
