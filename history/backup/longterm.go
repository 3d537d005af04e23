// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// longTermRanges returns the block ranges in long-term storage that the backup is not known to
// hold. contents are those of r.from.
func (r *restorer) longTermRanges(ctx context.Context, contents *bucket.Contents) (parts []blockRange, err error) {
	b := r.plan.Backup
	if err := r.readLongTerm(ctx, contents); err != nil {
		return nil, err
	}
	r.checkUnreadable(ctx)
	r.checkUnmatched()
	r.logRecords()
	for _, x := range r.source.Catalog.Blocks {
		// A foreign block may not record its size, but must still count toward the progress.
		p := fullRange(Block{x.ULID, x.MinTime, x.MaxTime, max(r.metas[x.ULID].Bytes(), 1)}, true)
		if p.entry = x; x.Mirror && !r.overridesImport(x) {
			p = p.clip(p.mint, r.kept-1)
		}
		if p.mint <= p.maxt {
			parts = append(parts, p)
		}
	}
	if b != nil && b.LongTerm == nil && !r.source.HasRecord && len(parts) > 0 {
		r.Logger.Warn("The backup does not record deletes; repeat those that had not reached the blocks in long-term storage")
	}
	return parts, nil
}

// overridesImport reports whether the upload x takes precedence over a merge of uploads and imports.
// The backup cannot stand in for x then, because it ranks after that merge.
func (r *restorer) overridesImport(x catalog.Block) bool {
	return x.MaxTime > r.kept && slices.ContainsFunc(r.source.Catalog.Blocks, func(other catalog.Block) bool {
		o := r.metas[other.ULID].Origin()
		mixed := o != nil && o.Removals != nil && !o.Mirror && !o.Imported
		return mixed && x.Overlaps(other.MinTime, other.MaxTime-1) && catalog.ComparePrecedence(x, other) < 0
	})
}

// readLongTerm finds long-term storage, and fills r.source with the blocks to restore from it and
// the deletes to apply. contents are those of r.from.
func (r *restorer) readLongTerm(ctx context.Context, contents *bucket.Contents) (err error) {
	b := r.plan.Backup
	if r.references, err = referencesOf(b); err != nil {
		return err
	}
	if t := r.target.LongTerm; t != nil {
		if r.served, err = catalog.Decode(t.Blocks); err != nil {
			return err
		}
	}
	if r.location, err = r.examine(ctx, r.from, contents); err != nil {
		return err
	}
	r.locate(ctx)
	if r.kept, err = r.keptFrom(ctx); err != nil {
		return err
	}
	r.splitDeletes()
	if err := r.addReplaced(ctx); err != nil {
		return err
	}
	c := &r.source.Catalog
	if b != nil && b.SelfContained {
		c.Blocks = slices.DeleteFunc(c.Blocks, func(x catalog.Block) bool { return hasBlock(r.source.Listed, x.ULID) })
	}
	if r.IgnoreLaterDeletes {
		c.Masks, c.InheritedMasks = r.earlier.Masks, r.earlier.InheritedMasks
	}
	return nil
}

// referencesOf returns the blocks of long-term storage from which the cluster served samples that
// its backup does not hold. b may be nil.
func referencesOf(b *Backup) ([]catalog.Block, error) {
	if b == nil || b.SelfContained || !b.hadBucket() {
		return nil, nil
	}
	c, err := catalogOf(b.LongTerm)
	return slices.DeleteFunc(c.Blocks, func(x catalog.Block) bool {
		return x.Mirrored() && x.MinTime >= c.Kept || c.Hiding(x).CoversBlock(x)
	}), err
}

func hasBlock(list []catalog.Block, id ulid.ULID) bool {
	return slices.ContainsFunc(list, func(x catalog.Block) bool { return x.ULID == id })
}

// checkUnreadable reports the blocks without a valid meta.json. Their labels are unknown, so they
// may be the source's. Those that the backup refers to are left to findGaps.
func (r *restorer) checkUnreadable(ctx context.Context) {
	for _, id := range slices.SortedFunc(maps.Keys(r.contents.Unreadable), ulid.ULID.Compare) {
		if !hasBlock(r.source.Listed, id) {
			r.skipped = append(r.skipped, fmt.Errorf("block %s, of an unknown cluster: %w", id, r.contents.Unreadable[id]))
		}
	}
	for id := range r.contents.Parts {
		// A failed read only causes an extra warning.
		if mark, _ := bucket.ReadMark(ctx, r.from, id); mark == nil {
			r.Logger.Warn("Ignoring a block without meta.json; its upload is incomplete, or the file was lost", "block", id)
		}
	}
}

// keptFrom returns the time from which the backup has all samples of the Mirror blocks.
func (r *restorer) keptFrom(ctx context.Context) (int64, error) {
	b := r.plan.Backup
	switch {
	case b != nil && b.LongTerm != nil:
		return b.LongTerm.Kept, nil
	case b == nil || len(b.Blocks) == 0 ||
		!slices.ContainsFunc(r.source.Catalog.Blocks, func(x catalog.Block) bool { return x.Mirror }):
		return math.MaxInt64, nil
	}
	// The first block spans a whole partition, but the retention may have dropped its start.
	first := b.Blocks[0].MaxTime
	err := r.repo.withBlock(ctx, b.Blocks[0], func(dir string) error {
		return withQuerier(dir, math.MinInt64, math.MaxInt64, func(q storage.Querier) error {
			set := q.Select(ctx, false, nil, everySeries)
			for set.Next() {
				if it := set.At().Iterator(nil); it.Next() != chunkenc.ValNone {
					first = min(first, it.AtT())
				} else if it.Err() != nil {
					return it.Err()
				}
			}
			return set.Err()
		})
	})
	if errors.Is(err, bucket.ErrCorrupt) { // The corruption is reported when the block is imported.
		err = nil
	}
	return first, err
}

func withQuerier(dir string, mint, maxt int64, f func(storage.Querier) error) error {
	b, err := tsdb.OpenBlock(nil, dir, nil, nil)
	if err != nil {
		return err
	}
	q, err := blocks.NewQuerier(b, mint, maxt)
	if err == nil {
		err = errors.Join(f(q), q.Close())
	}
	return errors.Join(err, b.Close())
}

// checkUnmatched reports the blocks that have the source's labels plus unknown additional ones.
// They fail the restore if the source may have queried them.
func (r *restorer) checkUnmatched() {
	if len(r.source.Relabeled) > 0 {
		r.Logger.Warn("Skipping blocks that the source cluster wrote under other external labels; restore them with --external-label",
			"labels", labelSets(r.source.Relabeled))
	}
	if len(r.source.Unmatched) == 0 {
		return
	}
	names := labelSets(r.source.Unmatched)
	if b := r.plan.Backup; !r.Labels.IsEmpty() || b != nil && (b.LongTerm != nil || !r.source.HasRecord) {
		r.Logger.Warn("Skipping blocks with additional external labels", "blocks", len(r.source.Unmatched), "labels", names)
		return
	}
	r.unconfirmed = append(r.unconfirmed,
		fmt.Errorf("the blocks with the external labels %s were not restored; if they are from an HA pair, start the target "+
			"cluster with --web.remote-write-receiver.replica-label and restore again; if they are from another cluster, pass %s",
			names, labelFlags(r.plan.Labels)))
}

func labelSets(metas []*bucket.Meta) string {
	var names []string
	for _, m := range metas {
		names = append(names, labels.FromMap(m.Thanos.Labels).String())
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), ", ")
}

// logRecords logs the owner records of other clusters whose deletes are applied or rejected.
func (r *restorer) logRecords() {
	applied := map[string]int{}
	for _, m := range r.source.Catalog.InheritedMasks {
		applied[m.Record]++
	}
	for _, name := range slices.Sorted(maps.Keys(applied)) {
		r.Logger.Info("Applying the deletes of an owner record", "record", name, "deletes", applied[name])
	}
	for _, name := range r.source.Rejected {
		r.Logger.Warn("Ignoring the deletes of an owner record, because they were discarded or made by a trial cluster",
			"record", name)
	}
}

// addReplaced adds the blocks that have been marked for deletion since the backup, because a delete
// or a retention rule may have removed samples from their successors.
func (r *restorer) addReplaced(ctx context.Context) error {
	// Without the owner record, the deletes that the successors reflect are unknown.
	if !r.source.HasRecord && !r.IgnoreLaterDeletes {
		return nil
	}
	candidates, err := r.deletedUploads(ctx)
	if err != nil {
		return err
	}
	c := &r.source.Catalog
	for _, x := range slices.Concat(r.references, candidates) {
		if hasBlock(c.Blocks, x.ULID) || r.metas[x.ULID] == nil || !x.Readable() || x.Owner == catalog.Unclassified {
			continue
		}
		switch err := bucket.Check(ctx, r.from, r.metas[x.ULID]); {
		case errors.Is(err, bucket.ErrCorrupt): // Its deletion has begun.
		case err != nil:
			return err
		default:
			x.Lineage = r.metas[x.ULID].Precedence()
			c.Blocks = append(c.Blocks, asForeign(x))
		}
	}
	return nil
}

// asForeign returns a block of the source to which the deletes of later clusters apply.
func asForeign(x catalog.Block) catalog.Block {
	if x.Owner == catalog.Own {
		x.Owner = catalog.Foreign
	}
	return x
}

// rangesToRestore combines the blocks of the backup, which may be nil, with the ranges from
// long-term storage. It clips the ranges at until, and sorts them by time.
func rangesToRestore(b *Backup, longTerm []blockRange, until time.Time) []blockRange {
	parts := slices.Clone(longTerm)
	if b != nil {
		for _, x := range b.Blocks {
			parts = append(parts, fullRange(x, false))
		}
	}
	if !until.IsZero() {
		for i, p := range parts {
			parts[i] = p.clip(p.mint, until.UnixMilli())
		}
	}
	parts = slices.DeleteFunc(parts, func(p blockRange) bool { return p.mint > p.maxt })
	slices.SortStableFunc(parts, func(a, b blockRange) int { return cmp.Compare(a.mint, b.mint) })
	return parts
}

// deletes returns the deletes that the restore applies to a block of long-term storage.
func (r *restorer) deletes(b catalog.Block) catalog.Deletes { return r.source.Catalog.Hiding(b) }

// splitDeletes sorts the recorded deletes into r.earlier and r.later.
func (r *restorer) splitDeletes() {
	b := r.plan.Backup
	if b == nil {
		return
	}
	recorded := cmp.Or(b.LongTerm, &client.LongTerm{})
	for _, m := range r.source.Catalog.Masks {
		if m.Index <= b.Index {
			r.earlier.Masks = append(r.earlier.Masks, m)
		} else {
			r.later.Masks = append(r.later.Masks, m)
		}
	}
	for _, m := range r.source.Catalog.InheritedMasks {
		applied := slices.ContainsFunc(recorded.Inherited, func(x catalog.Mask) bool { return x.Record == m.Record && x.Index == m.Index })
		// The clocks of two machines only decide if the backup has no catalog.
		if applied || len(r.source.Listed) == 0 && m.Time <= b.Time.UnixMilli() {
			r.earlier.InheritedMasks = append(r.earlier.InheritedMasks, m)
		} else {
			r.later.InheritedMasks = append(r.later.InheritedMasks, m)
		}
	}
}

// deletedUploads returns the marked blocks that the source wrote between its backup and a delete.
func (r *restorer) deletedUploads(ctx context.Context) ([]catalog.Block, error) {
	if len(r.later.Masks) == 0 {
		return nil, nil
	}
	b := r.plan.Backup
	uploads := slices.DeleteFunc(slices.Clone(r.contents.Marked), func(m *bucket.Meta) bool {
		return !b.sharesLog(m.Origin()) || m.Origin().Index <= b.Index
	})
	l, err := r.examine(ctx, r.from, &bucket.Contents{Whole: uploads})
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(l.source.Catalog.Blocks, func(x catalog.Block) bool { return len(r.later.Pending(x)) == 0 }), nil
}

// countDeletes returns the number of deletes in c that may affect any of the blocks.
func countDeletes(c catalog.Catalog, in []catalog.Block) (n int) {
	count := func(masks []catalog.Mask, concerns func(catalog.Block, catalog.Mask) bool) {
		for _, m := range masks {
			if slices.ContainsFunc(in, func(x catalog.Block) bool { return concerns(asForeign(x), m) }) {
				n++
			}
		}
	}
	count(c.Masks, func(b catalog.Block, m catalog.Mask) bool { return b.Predates(m.Change) })
	count(c.InheritedMasks, catalog.Block.Inherits)
	return n
}
