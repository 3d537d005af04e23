// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"math"
	"os"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/history/cold"
)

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

// recordDeleted adds the number of samples that the later deletes leave out to the result.
func (r *restorer) recordDeleted(ctx context.Context) {
	if r.IgnoreLaterDeletes || r.plan.LaterDeletes == 0 {
		return
	}
	// A failure must not stop the restore, because a delete also writes off an unreadable block.
	if err := r.countDeleted(ctx); err != nil {
		r.Logger.Warn("Cannot count all samples that were deleted after the backup", "err", err)
		for _, x := range r.source.Catalog.Blocks {
			if len(r.later.Hiding(x)) > 0 {
				r.addUncounted(x, causeCountFailed)
			}
		}
	}
}

// countDeleted queries long-term storage with and without the later deletes. This reads only the
// series that they select, whereas a download would fetch every block in their time range.
func (r *restorer) countDeleted(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp(r.TempDir, "deucalion-restore-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	store, err := cold.Open(cold.Options{Bucket: r.from, Dir: dir, Bytes: cacheBytes, Logger: r.Logger, Registerer: prometheus.NewRegistry()})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	var all, foreign []catalog.Block
	var affected catalog.Ranges
	for _, x := range r.source.Catalog.Blocks {
		if x.Sizes, err = r.metas[x.ULID].Sizes(ctx, r.from); err != nil {
			return err
		}
		all = append(all, x)
		if !x.Mirrored() && hasBlock(r.references, x.ULID) {
			foreign = append(foreign, x)
		}
		if len(r.later.Hiding(x)) > 0 {
			affected = affected.Add(catalog.Range{From: x.MinTime, To: x.MaxTime})
		}
	}
	// In this range, the backup itself brings back the cluster's own samples.
	held := catalog.Range{From: r.kept, To: r.plan.Backup.Time.UnixMilli()}
	if r.plan.Backup.SelfContained {
		held.From = math.MinInt64
	}
	held.From = min(held.From, held.To)
	for _, x := range affected.Remove(held) {
		err = errors.Join(err, r.countDeletedIn(ctx, store, all, x))
	}
	for _, x := range affected {
		err = errors.Join(err, r.countDeletedIn(ctx, store, foreign, catalog.Range{From: max(x.From, held.From), To: min(x.To, held.To)}))
	}
	return err
}

func (r *restorer) countDeletedIn(ctx context.Context, store *cold.Store, in []catalog.Block, x catalog.Range) error {
	var selectors [][]*labels.Matcher
	for _, m := range slices.Concat(r.later.Masks, r.later.InheritedMasks) {
		selectors = append(selectors, m.Selectors...)
	}
	slices.SortFunc(in, func(a, b catalog.Block) int { return cmp.Compare(a.MinTime, b.MinTime) })
	before, after := r.earlier, r.source.Catalog
	before.Blocks, after.Blocks = in, in
	last := min(x.To-1, r.until())
	// One query per window bounds the memory, and the number of open blocks.
	for mint := max(x.From, r.cutoff()); mint <= last; mint += copyWindow {
		maxt := min(mint+copyWindow-1, last)
		served, err := store.Count(ctx, before, mint, maxt, selectors)
		if err != nil {
			return err
		}
		left, err := store.Count(ctx, after, mint, maxt, selectors)
		if err != nil {
			return err
		}
		r.result.Deleted += max(served-left, 0)
	}
	return nil
}
