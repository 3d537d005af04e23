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
	"github.com/deucaliondb/deucalion/history/ship"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// deletionGracePeriod is how long a block stays in the bucket after it has been marked for
// deletion.
const deletionGracePeriod = 48 * time.Hour

// longTermRanges returns the block ranges in long-term storage that the backup is not known to
// hold.
func (r *restorer) longTermRanges(ctx context.Context, contents *bucket.Contents) (parts []blockRange, err error) {
	b := r.plan.Backup
	s := ship.Source{Labels: r.plan.Labels, ReplicaLabels: r.target.ReplicaLabels, Target: r.target.ClusterID}
	if b != nil {
		s.Backup, s.LongTerm = &bucket.Origin{
			Cluster: b.ClusterID, Index: b.Index, Terms: b.Terms, Time: b.Time.UnixMilli(),
		}, b.LongTerm
	}
	if r.source, err = ship.Recover(ctx, r.from, contents.Whole, s); err != nil {
		return nil, fmt.Errorf("read the catalog of the source cluster: %w", err)
	}
	kept, err := r.kept(ctx)
	if err != nil {
		return nil, err
	}
	if t := r.target.LongTerm; t != nil {
		if r.served, err = catalog.Decode(t.Blocks); err != nil {
			return nil, err
		}
	}
	replaced, err := r.replaced(ctx, contents, kept)
	if err != nil {
		return nil, err
	}
	r.source.Catalog.Blocks = append(r.source.Catalog.Blocks, replaced...)
	r.checkUnmatched()
	r.checkListed(contents, kept)
	r.logRecords()
	sizes := map[ulid.ULID]int64{}
	for _, m := range slices.Concat(contents.Whole, contents.Marked) {
		// A foreign block may not record its size, but must still count toward the progress.
		sizes[m.ULID] = max(m.Bytes(), 1)
	}
	for _, x := range r.source.Catalog.Blocks {
		p := fullRange(Block{x.ULID, x.MinTime, x.MaxTime, sizes[x.ULID]}, true)
		if p.entry = x; x.Mirror {
			p = p.clip(p.mint, kept-1)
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

// kept returns the time from which the backup has all samples of the Mirror blocks.
func (r *restorer) kept(ctx context.Context) (int64, error) {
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

// checkListed reports the blocks that the source queried at the time of its backup, and that can no
// longer be read. They are missing if they have neither a successor nor a deletion mark.
func (r *restorer) checkListed(contents *bucket.Contents, kept int64) {
	accounted := map[ulid.ULID]bool{}
	for _, m := range slices.Concat(contents.Whole, contents.Marked) {
		accounted[m.ULID] = true
		for _, id := range m.Sources() {
			accounted[id] = true
		}
	}
	var missing []error
	for _, x := range r.source.Listed {
		_, readable := r.source.Catalog.Find(x.ULID)
		servedElsewhere := !r.source.HasRecord && r.queriesBlock(x)
		if readable || servedElsewhere || !r.needs(x, kept) || contents.Unreadable[x.ULID] != nil {
			continue
		}
		r.result.Unchecked = append(r.result.Unchecked, Block{x.ULID, x.MinTime, x.MaxTime, x.Bytes()})
		if !accounted[x.ULID] {
			missing = append(missing, fmt.Errorf("block %s (%s to %s) is missing from long-term storage",
				x.ULID, formatTime(x.MinTime), formatTime(x.MaxTime)))
		}
	}
	switch {
	case len(missing) == 0:
	case !r.source.HasRecord:
		r.Logger.Warn("The source cluster also queried long-term storage that is not in this location; "+
			"give that bucket to the target cluster, or restore from it too", "blocks", len(missing))
	case time.Since(r.plan.Backup.Time) < deletionGracePeriod:
		r.skipped = append(r.skipped, missing...)
	default:
		for _, err := range missing {
			r.Logger.Warn("A block has expired, been deleted or been lost since the backup", "err", err)
		}
	}
}

// deletes returns the deletes that a block of long-term storage does not reflect.
func (r *restorer) deletes(b catalog.Block) catalog.Deletes {
	return append(r.source.Catalog.Pending(b), r.source.Catalog.Inherited(b)...)
}

// countDeletes returns the number of recorded deletes that affect any of the block ranges.
func (r *restorer) countDeletes(parts []blockRange) (n int) {
	count := func(masks []catalog.Mask, concerns func(catalog.Block, catalog.Mask) bool) {
		for _, m := range masks {
			if slices.ContainsFunc(parts, func(p blockRange) bool { return p.longTerm && concerns(p.entry, m) }) {
				n++
			}
		}
	}
	count(r.source.Catalog.Masks, func(b catalog.Block, m catalog.Mask) bool { return b.Predates(m.Change) })
	count(r.source.Catalog.InheritedMasks, catalog.Block.Inherits)
	return n
}

// replaced returns the blocks that the source queried at the time of its backup, and that have since
// been marked for deletion. A successor is no substitute, because a retention rule may have removed
// samples from it.
func (r *restorer) replaced(ctx context.Context, contents *bucket.Contents, kept int64) (out []catalog.Block, err error) {
	metas := map[ulid.ULID]*bucket.Meta{}
	for _, m := range slices.Concat(contents.Whole, contents.Marked) {
		metas[m.ULID] = m
	}
	for _, x := range r.source.Listed {
		_, current := r.source.Catalog.Find(x.ULID)
		// Without the owner record, the deletes that the successor reflects are unknown.
		if current || metas[x.ULID] == nil || !r.source.HasRecord || !x.Readable() || x.Owner == catalog.Unclassified || !r.needs(x, kept) {
			continue
		}
		switch err := bucket.Check(ctx, r.from, metas[x.ULID]); {
		case errors.Is(err, bucket.ErrCorrupt): // Its deletion has begun.
		case err != nil:
			return nil, err
		default:
			if x.Owner == catalog.Own {
				x.Owner = catalog.Foreign // The deletes of later clusters apply to it.
			}
			out = append(out, x)
		}
	}
	return out, nil
}

// needs reports whether a block that the backup refers to may have samples to restore that the
// backup itself lacks.
func (r *restorer) needs(x catalog.Block, kept int64) bool {
	return (!x.Mirrored() || x.MinTime < kept) && !r.deletes(x).CoversBlock(x) &&
		(r.Until.IsZero() || x.MinTime <= r.Until.UnixMilli())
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
