// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"log/slog"
	"maps"
	"math"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// review derives the next catalog from observations of the bucket. It makes no requests.
type review struct {
	*edit
	identity
	seen    map[ulid.ULID]*observation
	horizon int64 // Blocks that end at or before this time are expired; see expiryHorizon.
	logger  *slog.Logger

	// The caller acts on the following results after the commit.
	unmark         []ulid.ULID
	markedByOthers []ulid.ULID
	compacted      []ulid.ULID // Blocks that Thanos Compact built from the cluster's blocks.
	// Blocks with an unproven deletion mark that have not been compared yet.
	disputed []bucket.Block
}

// run applies the observations to the edit, and collects the results for the caller.
func (r *review) run() {
	r.warnOfOtherLabels()
	r.blocks = slices.DeleteFunc(r.blocks, r.noLongerForeign)
	for i := range r.blocks {
		r.refresh(&r.blocks[i])
	}
	added := r.discover()
	r.commitRewrites(added)
	r.dropCompacted(added)
	r.dropVanished()
	r.reviveInputs()
	for i := range r.blocks {
		r.expire(&r.blocks[i])
		r.protect(r.blocks[i])
	}
	r.reportGroups()
}

// warnOfOtherLabels logs a warning if the bucket has blocks, but none with the cluster's external
// labels. That is normal for a new cluster, but can also indicate a typo in the labels. It only
// warns at the first listing under a set of labels.
func (r *review) warnOfOtherLabels() {
	if r.base.InheritedFor == r.scope {
		return
	}
	var others []string
	for _, o := range r.seen {
		if o.meta == nil {
			continue
		}
		if _, ok := r.extraLabels(o.meta); ok || r.readsFormer(o.meta) {
			return
		}
		others = append(others, labels.FromMap(o.meta.Thanos.Labels).String())
	}
	if len(others) > 0 {
		r.logger.Warn("No block in object storage has this cluster's external labels. Blocks of other writers with other labels are not queried; see `deucalion bucket ls`",
			"labels", r.labels, "blocks", len(others), "example", slices.Min(others))
	}
}

// noLongerForeign reports whether a foreign block must be removed from the catalog, because the
// cluster's labels have changed or because the block's owner has marked or deleted it.
func (r *review) noLongerForeign(b bucket.Block) bool {
	o := r.seen[b.ULID]
	switch {
	case b.Owner != bucket.Foreign:
		return false
	// Without its meta.json, nothing would record the labels of the block; see relabel.go.
	case b.Scope != r.scope && (o != nil && o.meta != nil || leavesOriginal(r.base, r.scope)):
		return true
	case !o.conclusive():
		return false
	case o.gone && !o.marked():
		r.logger.Warn("A read-only block has disappeared from object storage",
			"block", b.ULID, "from", timeutil.FormatMillis(b.MinTime), "to", timeutil.FormatMillis(b.MaxTime))
		return true
	case o.marked() && (o.meta == nil || !r.overruled(o.mark)):
		return true
	case o.meta == nil:
		return false
	}
	_, readable := r.classify(o.meta)
	return !readable
}

// refresh copies an observation into a catalog entry.
func (r *review) refresh(b *bucket.Block) {
	o := r.seen[b.ULID]
	if !o.conclusive() || o.sizes == nil && o.broken == nil {
		return
	}
	b.NoCompact, b.Sizes = o.noCompact, o.sizes
	restoreLineage(b, o.meta)
	health := o.health()
	// Only a checksum verification can clear the Corrupt state.
	if b.Health == bucket.Corrupt || b.Health == health {
		return
	}
	r.setHealth(b, health)
	if health != bucket.Healthy && b.Proof == 0 {
		r.logger.Error("A block in object storage has lost objects",
			"block", b.ULID, "owner", b.Owner, "from", timeutil.FormatMillis(b.MinTime), "to", timeutil.FormatMillis(b.MaxTime), "state", health, "err", o.broken)
	}
}

// discover adds the readable blocks that are not in the catalog, and returns their ULIDs. It
// records the blocks that it had to exclude.
func (r *review) discover() (added map[ulid.ULID]bool) {
	added = map[ulid.ULID]bool{}
	listed := map[ulid.ULID]bool{}
	for _, b := range r.blocks {
		listed[b.ULID] = true
	}
	var gaps []bucket.Gap
	var redundant []ulid.ULID
	extra := map[string]bool{}
	for _, id := range slices.SortedFunc(maps.Keys(r.seen), ulid.ULID.Compare) {
		o := r.seen[id]
		if listed[id] {
			continue
		}
		if o.meta == nil {
			unreadable := o.err != nil || o.badMeta != nil
			mayBeNeeded := !o.marked() && !r.belongsToOthers(o.salvagedLabels)
			if unreadable && mayBeNeeded && !slices.Contains(r.base.Uploading, id) {
				// A block is created after its samples, so the timestamp of its ULID is an upper
				// bound for them.
				gaps = append(gaps, bucket.Gap{ULID: id, Range: bucket.Range{From: math.MinInt64, To: int64(id.Time())}})
			}
			continue
		}
		b, readable := r.classify(o.meta)
		earlier := slices.IndexFunc(r.state.Gaps, func(g bucket.Gap) bool { return g.ULID == id && g.Disputed })
		unproven := o.marked() && o.mark.Unproven() && !r.overruled(o.mark)
		switch {
		case !readable:
			if names, ok := r.extraLabels(o.meta); ok {
				for _, name := range names {
					extra[name] = true
				}
			}
		case slices.Contains(r.state.Redundant, id) && b.Owner != bucket.Own && (unproven || o.err != nil):
			redundant = append(redundant, id)
		case earlier >= 0 && (unproven || o.err != nil):
			gaps = append(gaps, r.state.Gaps[earlier])
		case o.err != nil:
			gaps = append(gaps, gapOf(b))
		case unproven && !slices.Contains(r.state.Redundant, id):
			b.Sizes = o.sizes
			if o.broken == nil {
				r.disputed = append(r.disputed, b)
				gaps = append(gaps, gapOf(b))
			}
		case b.Owner == bucket.Own || !o.marked() || r.overruled(o.mark):
			emptiedByUs := o.marked() && r.markedByUs(o.mark) && o.mark.Details == bucket.Emptied
			if emptiedByUs {
				// The cluster emptied the block in a state that a disk rollback has discarded.
				b.Proof = bucket.Deleted
			}
			r.refresh(&b)
			r.blocks, added[id] = append(r.blocks, b), true
			kv.HistoryUploading.Delete(&r.changes, id.String())
		}
	}
	// Queries would not read an expired block anyway.
	gaps = slices.DeleteFunc(gaps, func(g bucket.Gap) bool { return g.To <= r.horizon && !g.Disputed && r.seen[g.ULID].err != nil })
	r.recordExcluded(gaps, redundant, slices.Sorted(maps.Keys(extra)))
	return added
}

func gapOf(b bucket.Block) bucket.Gap {
	return bucket.Gap{ULID: b.ULID, Range: bucket.Range{From: b.MinTime, To: b.MaxTime}}
}

// recordExcluded stores the blocks that are excluded from queries in the state, and logs new ones.
func (r *review) recordExcluded(gaps []bucket.Gap, redundant []ulid.ULID, extra []string) {
	for i, g := range gaps {
		o := r.seen[g.ULID]
		if !g.Disputed {
			gaps[i].Cause = o.gapCause()
		}
		if o.badMeta != nil && !slices.Contains(r.state.Gaps, gaps[i]) {
			r.logger.Error("A block in object storage is excluded from queries because its meta.json is invalid",
				"block", g.ULID, "err", o.badMeta)
		}
	}
	if len(extra) > 0 && !slices.Equal(extra, r.state.ExtraLabels) {
		r.logger.Warn(extraLabelsWarning(extra))
	}
	r.state.Gaps, r.state.Redundant, r.state.ExtraLabels = gaps, redundant, extra
}

func (r *review) markedByUs(m *bucket.DeletionMark) bool {
	return m.Proof != nil && r.hasClusterID(m.Proof.Cluster)
}

// healthyMeta returns the meta.json of a block that is in service and healthy, and otherwise nil.
func (r *review) healthyMeta(b bucket.Block) *bucket.Meta {
	if o := r.seen[b.ULID]; o != nil && b.Proof == 0 && b.Health == bucket.Healthy {
		return o.meta
	}
	return nil
}

// commitRewrites retires the inputs of the rewrites that were uploaded but not committed. Inputs and
// output would otherwise both stay, if they are too large to be merged.
func (r *review) commitRewrites(added map[ulid.ULID]bool) {
	for _, id := range r.base.Uploading {
		if !added[id] {
			continue
		}
		b := r.block(id)
		m := r.healthyMeta(*b)
		if m == nil || !b.Writable(r.scope) {
			continue
		}
		completedByClone := b.Index != m.Origin().Index
		if completedByClone || r.lacksPart(m.Origin()) {
			continue
		}
		b.Inputs = len(m.Compaction.Parents)
		for _, parent := range m.Compaction.Parents {
			input := r.block(parent.ULID)
			inService := input != nil && input.Proof == 0
			if inService && rewritable(*input, r.scope) {
				input.Proof, input.Successor = bucket.Superseded, id
			}
		}
	}
}

// lacksPart reports whether an earlier part of the rewrite that o completes is out of service. The
// input may then be the only copy of that range.
func (r *review) lacksPart(o *bucket.Origin) bool {
	return o.Removals != nil && slices.ContainsFunc(o.Removals.Parts, func(p bucket.Part) bool {
		part := r.block(p.ULID)
		sameRewrite := p.Index == o.Index
		outOfService := part == nil || part.Proof == bucket.Superseded
		return sameRewrite && outOfService
	})
}

// dropCompacted takes blocks out of service whose samples have been compacted into other blocks.
// This applies to the inputs of Thanos Compact until it has marked them for deletion, and to the
// marked inputs of a compaction that a disk rollback has discarded.
func (r *review) dropCompacted(added map[ulid.ULID]bool) {
	var metas []*bucket.Meta
	// Maps a source block to the cluster's own block with the most sources that includes it.
	ownSource := map[ulid.ULID]ulid.ULID{}
	size := map[ulid.ULID]int{}
	for _, b := range r.blocks {
		m := r.healthyMeta(b)
		if m == nil {
			continue
		}
		metas, size[b.ULID] = append(metas, m), len(m.Sources())
		for _, source := range m.Sources() {
			if b.Owner == bucket.Own && size[b.ULID] > size[ownSource[source]] {
				ownSource[source] = b.ULID
			}
		}
	}
	needed := map[ulid.ULID]bool{}
	for _, m := range withoutDuplicates(metas) {
		needed[m.ULID] = true
	}
	for i, b := range r.blocks {
		retiredEarlier := added[b.ULID] && b.Owner == bucket.Own && r.seen[b.ULID].marked()
		successor, isSource := ownSource[b.ULID]
		hasSuccessor := isSource && successor != b.ULID
		if retiredEarlier && hasSuccessor {
			r.blocks[i].Proof, r.blocks[i].Successor = bucket.Superseded, successor
		}
	}
	r.blocks = slices.DeleteFunc(r.blocks, func(b bucket.Block) bool {
		m := r.healthyMeta(b)
		if b.Owner != bucket.Foreign || m == nil || len(m.Sources()) == 0 {
			return false
		}
		ours := slices.DeleteFunc(slices.Clone(m.Sources()), func(id ulid.ULID) bool { _, ok := ownSource[id]; return !ok })
		compactedFromOurs := len(ours) > 0 && m.Thanos.Source == "compactor"
		if compactedFromOurs {
			r.compacted = append(r.compacted, b.ULID)
			return len(ours) == len(m.Sources())
		}
		return !needed[b.ULID]
	})
}

// dropVanished removes blocks from the catalog that are gone from the bucket and are not needed:
// retired blocks, and blocks that the cluster compacted or emptied in a state that a disk rollback
// has since discarded.
func (r *review) dropVanished() {
	accounted := map[ulid.ULID]bool{}
	for id, o := range r.seen {
		if o.marked() && o.mark.Details == bucket.Emptied {
			accounted[id] = true
			if o.mark.Proof != nil {
				for _, source := range o.mark.Proof.Sources {
					accounted[source] = true
				}
			}
		}
	}
	for _, b := range r.blocks {
		if m := r.healthyMeta(b); m != nil {
			for _, source := range m.Compaction.Sources {
				accounted[source] = true
			}
		}
	}
	r.blocks = slices.DeleteFunc(r.blocks, func(b bucket.Block) bool {
		o := r.seen[b.ULID]
		vanished := o.conclusive() && o.gone
		if !vanished {
			return false
		}
		if b.Proof != 0 {
			// dispose still has to delete a mark, and the next rewrite has to name a lost part.
			needed := o.mark != nil || isLostPart(b)
			return !needed || !b.Writable(r.scope)
		}
		return accounted[b.ULID]
	})
}

// reviveInputs puts superseded blocks back into service if their successor is unreadable. If all
// inputs of the successor are revived, the successor is retired.
func (r *review) reviveInputs() {
	for i := range r.blocks {
		broken := &r.blocks[i]
		if broken.Readable() || broken.Proof != 0 {
			continue
		}
		original := r.block(broken.Lineage.PartOf)
		originalInService := original != nil && original.Proof == 0
		if originalInService && original.Readable() {
			broken.Proof, broken.Successor = bucket.Superseded, original.ULID
			continue
		}
		var inputs []*bucket.Block
		for k, b := range r.blocks {
			isInput := b.Successor == broken.ULID || b.ULID == broken.Lineage.PartOf
			if b.Proof == bucket.Superseded && isInput {
				inputs = append(inputs, &r.blocks[k])
			}
		}
		if slices.ContainsFunc(inputs, func(b *bucket.Block) bool { return !r.seen[b.ULID].conclusive() }) {
			continue // Try again at the next listing. Until then, dispose keeps the inputs.
		}
		inputs = slices.DeleteFunc(inputs, func(b *bucket.Block) bool { return !r.revive(b, "its successor is unreadable") })
		allRevived := len(inputs) > 0 && len(inputs) == broken.Inputs
		if allRevived {
			broken.Proof, broken.Successor = bucket.Superseded, inputs[0].ULID
		}
	}
}

// revive puts a retired block back into service, unless its samples are no longer readable.
func (r *review) revive(b *bucket.Block, reason string) bool {
	if !r.seen[b.ULID].conclusive() || !b.Readable() {
		return false
	}
	b.Proof, b.Successor = 0, ulid.ULID{}
	r.logger.Info("Reactivated a retired block", "block", b.ULID, "reason", reason)
	return true
}

// expire retires a block that is outside the retention, and revives an expired block that is within
// the retention again.
func (r *review) expire(b *bucket.Block) {
	expired := beyondRetention(*b, r.horizon)
	inService := b.Proof == 0
	ownerKnown := b.Owner != bucket.Unclassified
	switch {
	case expired && inService && ownerKnown:
		b.Proof = bucket.Expired
	case !expired && b.Proof == bucket.Expired:
		r.revive(b, "the retention was raised")
	}
}

// protect schedules the removal of a deletion mark that must not take effect.
func (r *review) protect(b bucket.Block) {
	o := r.seen[b.ULID]
	switch {
	case !o.conclusive() || o.mark == nil || o.gone:
	case b.Writable(r.scope):
		if b.Proof != 0 {
			return
		}
		r.unmark = append(r.unmark, b.ULID)
		markedByOther := o.marked() && !r.markedByUs(o.mark) && !o.mark.Unproven()
		if markedByOther {
			r.markedByOthers = append(r.markedByOthers, b.ULID)
		}
	case o.marked() && r.markedBeforeUpgrade(o.mark):
		r.unmark = append(r.unmark, b.ULID)
	}
}
