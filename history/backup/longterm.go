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
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/storage/blockfile"
)

// longTermRanges returns the block ranges in long-term storage that the backup is not known to
// hold. contents are those of s.longTerm.from.
func (s *restoreSource) longTermRanges(ctx context.Context, contents *bucket.Contents) (parts []blockRange, err error) {
	b := s.backup
	if err := s.readLongTerm(ctx, contents); err != nil {
		return nil, err
	}
	s.checkUnreadable(ctx)
	s.checkUnmatched()
	s.logRecords()
	for _, x := range s.catalog().Blocks {
		// A foreign block may not record its size, but must still count toward the progress.
		p := fullRange(Block{x.ULID, x.MinTime, x.MaxTime, max(s.meta(x.ULID).Bytes(), 1)}, true)
		if p.entry = x; x.Mirror && !s.overridesImport(x) {
			p = p.clip(p.mint, s.kept-1)
		}
		if p.mint <= p.maxt {
			parts = append(parts, p)
		}
	}
	if b != nil && b.LongTerm == nil && !s.hasRecord() && len(parts) > 0 {
		s.opts.Logger.Warn("The backup does not record deletes; repeat those that had not reached the blocks in long-term storage")
	}
	return parts, nil
}

// overridesImport reports whether the upload x takes precedence over a merge of uploads and imports.
// The backup cannot stand in for x then, because it ranks after that merge.
func (s *restoreSource) overridesImport(x bucket.Block) bool {
	return x.MaxTime > s.kept && slices.ContainsFunc(s.catalog().Blocks, func(other bucket.Block) bool {
		o := s.meta(other.ULID).Origin()
		mixed := o != nil && o.Removals != nil && !o.Mirror && !o.Imported
		return mixed && x.Overlaps(other.MinTime, other.MaxTime-1) && bucket.ComparePrecedence(x, other) < 0
	})
}

// readLongTerm finds long-term storage, and fills s.longTerm with the blocks to restore from it and
// the deletes to apply. contents are those of s.longTerm.from.
func (s *restoreSource) readLongTerm(ctx context.Context, contents *bucket.Contents) (err error) {
	b := s.backup
	if s.references, err = referencesOf(b); err != nil {
		return err
	}
	if err := s.target.decodeCatalog(); err != nil {
		return err
	}
	if s.longTerm, err = s.examine(ctx, s.longTerm.from, contents); err != nil {
		return err
	}
	s.locate(ctx)
	if s.kept, err = s.keptFrom(ctx); err != nil {
		return err
	}
	s.splitDeletes()
	if err := s.addReplaced(ctx); err != nil {
		return err
	}
	c := &s.longTerm.recovered.Catalog
	if b != nil && b.SelfContained {
		c.Blocks = slices.DeleteFunc(c.Blocks, func(x bucket.Block) bool { return hasBlock(s.longTerm.recovered.Listed, x.ULID) })
	}
	if s.opts.IgnoreLaterDeletes {
		c.Masks, c.InheritedMasks = s.earlier.Masks, s.earlier.InheritedMasks
	}
	return nil
}

// referencesOf returns the blocks of long-term storage from which the cluster served samples that
// its backup does not hold. b may be nil.
func referencesOf(b *Backup) ([]bucket.Block, error) {
	if b == nil || b.SelfContained || !b.hadBucket() {
		return nil, nil
	}
	c, err := catalogOf(b.LongTerm)
	return slices.DeleteFunc(c.Blocks, func(x bucket.Block) bool {
		return x.Mirrored() && x.MinTime >= c.Kept || c.Hiding(x).CoversBlock(x)
	}), err
}

func hasBlock(list []bucket.Block, id ulid.ULID) bool {
	return slices.ContainsFunc(list, func(x bucket.Block) bool { return x.ULID == id })
}

// checkUnreadable reports the blocks without a valid meta.json. Their labels are unknown, so they
// may be the source's. Those that the backup refers to are left to findGaps.
func (s *restoreSource) checkUnreadable(ctx context.Context) {
	for _, id := range slices.SortedFunc(maps.Keys(s.longTerm.contents.Unreadable), ulid.ULID.Compare) {
		if !hasBlock(s.longTerm.recovered.Listed, id) {
			s.report.skipped = append(s.report.skipped, fmt.Errorf("block %s, of an unknown cluster: %w", id, s.longTerm.contents.Unreadable[id]))
		}
	}
	for id := range s.longTerm.contents.Parts {
		// A failed read only causes an extra warning.
		if mark, _ := bucket.ReadMark(ctx, s.longTerm.from, id); mark == nil {
			s.opts.Logger.Warn("Ignoring a block without meta.json; its upload is incomplete, or the file was lost", "block", id)
		}
	}
}

// keptFrom returns the time from which the backup has all samples of the Mirror blocks.
func (s *restoreSource) keptFrom(ctx context.Context) (int64, error) {
	b := s.backup
	switch {
	case b != nil && b.LongTerm != nil:
		return b.LongTerm.Kept, nil
	case b == nil || len(b.Blocks) == 0 ||
		!slices.ContainsFunc(s.catalog().Blocks, func(x bucket.Block) bool { return x.Mirror }):
		return math.MaxInt64, nil
	}
	// The first block spans a whole partition, but the retention may have dropped its start.
	first := b.Blocks[0].MaxTime
	err := s.repo.withBlock(ctx, b.Blocks[0], func(dir string) error {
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
	q, err := blockfile.OpenQuerier(dir, mint, maxt)
	if err != nil {
		return err
	}
	return errors.Join(f(q), q.Close())
}

// checkUnmatched reports the blocks that have the source's labels plus unknown additional ones.
// They fail the restore if the source may have queried them.
func (s *restoreSource) checkUnmatched() {
	if s.opts.Labels.IsEmpty() { // Otherwise the user has chosen one of the source's label sets.
		for _, m := range s.longTerm.recovered.Relabeled {
			cause := "written by the source cluster under other external labels; restore again with " + labelFlags(labels.FromMap(m.Thanos.Labels))
			s.report.addGap(bucket.Block{ULID: m.ULID, MinTime: m.MinTime, MaxTime: m.MaxTime}, cause)
		}
	}
	if len(s.longTerm.recovered.Unmatched) == 0 {
		return
	}
	names := labelSets(s.longTerm.recovered.Unmatched)
	if b := s.backup; !s.opts.Labels.IsEmpty() || b != nil && (b.LongTerm != nil || !s.hasRecord()) {
		s.opts.Logger.Warn("Skipping blocks with additional external labels", "blocks", len(s.longTerm.recovered.Unmatched), "labels", names)
		return
	}
	s.report.unconfirmed = append(s.report.unconfirmed,
		fmt.Errorf("the blocks with the external labels %s were not restored; if they are from an HA pair, start the target "+
			"cluster with --web.remote-write-receiver.replica-label and restore again; if they are from another cluster, pass %s",
			names, labelFlags(s.labels)))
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
func (s *restoreSource) logRecords() {
	applied := map[string]int{}
	for _, m := range s.catalog().InheritedMasks {
		applied[m.Record]++
	}
	for _, name := range slices.Sorted(maps.Keys(applied)) {
		s.opts.Logger.Info("Applying the deletes of an owner record", "record", name, "deletes", applied[name])
	}
	for _, name := range s.longTerm.recovered.Rejected {
		s.opts.Logger.Warn("Ignoring the deletes of an owner record, because they were discarded or made by a trial cluster",
			"record", name)
	}
}

// addReplaced adds the blocks that have been marked for deletion since the backup, because a delete
// or a retention rule may have removed samples from their successors.
func (s *restoreSource) addReplaced(ctx context.Context) error {
	// Without the owner record, the deletes that the successors reflect are unknown.
	if !s.hasRecord() && !s.opts.IgnoreLaterDeletes {
		return nil
	}
	candidates, err := s.deletedUploads(ctx)
	if err != nil {
		return err
	}
	c := &s.longTerm.recovered.Catalog
	for _, x := range slices.Concat(s.references, candidates) {
		if hasBlock(c.Blocks, x.ULID) || s.meta(x.ULID) == nil || !x.Readable() || x.Owner == bucket.Unclassified {
			continue
		}
		switch err := bucket.Check(ctx, s.longTerm.from, s.meta(x.ULID)); {
		case errors.Is(err, bucket.ErrCorrupt): // Its deletion has begun.
		case err != nil:
			return err
		default:
			x.Lineage = s.meta(x.ULID).Precedence()
			c.Blocks = append(c.Blocks, asForeign(x))
		}
	}
	return nil
}

// asForeign returns a block of the source to which the deletes of later clusters apply.
func asForeign(x bucket.Block) bucket.Block {
	if x.Owner == bucket.Own {
		x.Owner = bucket.Foreign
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
func (s *restoreSource) deletes(b bucket.Block) bucket.Deletes { return s.catalog().Hiding(b) }

// splitDeletes sorts the recorded deletes into s.earlier and s.later.
func (s *restoreSource) splitDeletes() {
	b := s.backup
	if b == nil {
		s.earlier = bucket.Catalog{Masks: s.catalog().Masks, InheritedMasks: s.catalog().InheritedMasks}
		return
	}
	recorded := cmp.Or(b.LongTerm, &client.LongTerm{})
	for _, m := range s.catalog().Masks {
		if m.Index <= b.Index {
			s.earlier.Masks = append(s.earlier.Masks, m)
		} else {
			s.later.Masks = append(s.later.Masks, m)
		}
	}
	for _, m := range s.catalog().InheritedMasks {
		applied := slices.ContainsFunc(recorded.Inherited, func(x bucket.Mask) bool { return x.Record == m.Record && x.Index == m.Index })
		// The clocks of two machines only decide if the backup has no catalog.
		if applied || len(s.longTerm.recovered.Listed) == 0 && m.Time <= b.Time.UnixMilli() {
			s.earlier.InheritedMasks = append(s.earlier.InheritedMasks, m)
		} else {
			s.later.InheritedMasks = append(s.later.InheritedMasks, m)
		}
	}
}

// deletedUploads returns the marked blocks that the source wrote between its backup and a delete.
func (s *restoreSource) deletedUploads(ctx context.Context) ([]bucket.Block, error) {
	if len(s.later.Masks) == 0 {
		return nil, nil
	}
	b := s.backup
	uploads := slices.DeleteFunc(slices.Clone(s.longTerm.contents.Marked), func(m *bucket.Meta) bool {
		return !b.sharesLog(m.Origin()) || m.Origin().Index <= b.Index
	})
	l, err := s.examine(ctx, s.longTerm.from, &bucket.Contents{Whole: uploads})
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(l.recovered.Catalog.Blocks, func(x bucket.Block) bool { return len(s.later.Pending(x)) == 0 }), nil
}

// countDeletes returns the number of deletes in c that may affect any of the blocks.
func countDeletes(c bucket.Catalog, in []bucket.Block) (n int) {
	count := func(masks []bucket.Mask, concerns func(bucket.Block, bucket.Mask) bool) {
		for _, m := range masks {
			if slices.ContainsFunc(in, func(x bucket.Block) bool { return concerns(asForeign(x), m) }) {
				n++
			}
		}
	}
	count(c.Masks, func(b bucket.Block, m bucket.Mask) bool { return b.Predates(m.Change) })
	count(c.InheritedMasks, bucket.Block.Inherits)
	return n
}
