// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockdedup"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// ErrOtherHistory is returned together with ErrRejected for a verified batch whose samples contradict
// the stored ones. Commands recognize it by its text.
var ErrOtherHistory = errors.New("the cluster has another history of the same series")

// SetPreceding sets the existing samples that queries prefer to imported ones, if there are more than
// the local ones. It must be called before the first import.
func (m *Importer) SetPreceding(q promstorage.Queryable) { m.preceding = q }

// resolveConflicts counts the samples of p whose timestamp already has another value, and returns the
// block to import instead of p.
//
// The nodes hide such a sample by themselves only if they have the earlier one. If only the bucket has
// it, a snapshot would show the imported value. The returned block therefore has the earlier values.
func (j *preparation) resolveConflicts(ctx context.Context, p storage.Prepared) (storage.Prepared, error) {
	if j.compareWith == nil {
		return p, nil
	}
	parent, resolved := j.path(j.entry.ID), filepath.Join(j.uploadDir, "resolved-"+p.ULID.String())
	written, err := j.writeResolved(ctx, p, resolved)
	if err != nil || !written {
		return p, err
	}
	replacement, err := j.prepare(ctx, resolved, parent, j.maxTime, true)
	return replacement, errors.Join(err, os.RemoveAll(resolved), os.RemoveAll(p.Dir(parent)))
}

// writeResolved counts the conflicts of p. If they may be with the bucket, it writes p with the
// earlier values as a block into the new directory dir.
func (j *preparation) writeResolved(ctx context.Context, p storage.Prepared, dir string) (written bool, err error) {
	var open openBlocks
	defer open.closeAndRecover(&err)
	mint, maxt := p.MinTime, p.MaxTime-1
	if j.waivers.AcceptGaps || j.uploadOld == nil {
		// No snapshot has older samples, and an import may be meant to replace unreadable ones.
		mint = max(mint, j.fsm.Cutoff())
	}
	if mint > maxt {
		return false, nil
	}
	existing, err := j.existing(&open, j.compareWith, mint, maxt)
	if err != nil {
		return false, err
	}
	added, err := open.block(p.Dir(j.path(j.entry.ID)), math.MinInt64, math.MaxInt64)
	if err != nil {
		return false, err
	}
	before := j.report.Conflicts
	if err := j.countConflicts(ctx, existing, added); err != nil {
		return false, err
	}
	if j.report.Conflicts == before || j.uploadOld == nil {
		return false, nil
	}
	space, err := j.reserve(dir, p.Bytes())
	if err != nil {
		return false, err
	}
	defer space.Release()
	meta := tsdb.BlockMeta{ULID: p.ULID, MinTime: p.MinTime, MaxTime: p.MaxTime}
	_, err = blocks.Write(ctx, dir, meta, func() promstorage.SeriesSet { return newFirstWrites(ctx, existing, added) })
	return true, err
}

// countConflicts reads only the chunks of the series that both selectors have.
func (j *preparation) countConflicts(ctx context.Context, existing, added blockdedup.Selector) error {
	set := newFirstWrites(ctx, existing, added)
	for set.hasExisting && set.Next() {
		if err := progress.Advance(ctx); err != nil {
			return err
		}
		if !set.isShared() {
			continue
		}
		it := newFirstWriteIterator(set.existing.At(), set.SeriesSet.At())
		for vt := it.Next(); vt != chunkenc.ValNone && it.hasExisting; vt = it.Next() {
			if it.Iterator != it.existing || sameValue(storage.SampleAt(it.existing, vt), storage.SampleAt(it.added, it.addedType)) {
				continue
			}
			if j.report.Conflicts == 0 {
				j.firstConflict = fmt.Sprintf("%.200s at %s", set.At().Labels(), timeutil.FormatMillis(it.AtT()))
			}
			j.report.Conflicts++
		}
		if err := it.Err(); err != nil {
			return err
		}
	}
	return set.Err()
}

// checkSameServer refuses a block of a verified batch if another server has recorded the stored samples
// of its series. Such samples rarely conflict, because each server scrapes at its own timestamps, and a
// restore does not deduplicate them.
func (j *preparation) checkSameServer(ctx context.Context, p storage.Prepared) (err error) {
	if j.waivers.AcceptGaps || !j.isVerified() {
		return nil
	}
	var open openBlocks
	defer open.closeAndRecover(&err)
	// Other programs' blocks in the bucket do not count, because the source may have served them too.
	existing, err := j.existing(&open, j.stored, p.MinTime, p.MaxTime-1)
	if err != nil {
		return err
	}
	added, err := open.block(p.Dir(j.path(j.entry.ID)), math.MinInt64, math.MaxInt64)
	if err != nil {
		return err
	}
	c, err := blockdedup.Compare(ctx, existing(ctx, everySeries), added(ctx, everySeries))
	if err != nil || c.Proof == "" {
		return err
	}
	return fmt.Errorf("%w: %w: two servers recorded %.200s", ErrRejected, ErrOtherHistory, c.Proof)
}

// sameValue ignores the payload of a NaN, which a text format does not preserve.
func sameValue(a, b storage.Sample) bool {
	bothNaN := math.IsNaN(a.V) && math.IsNaN(b.V) && a.IsStale() == b.IsStale()
	return bothNaN || a.Same(b)
}

// reportConflicts refuses the conflicts, or adds them to the warnings.
func (j *preparation) reportConflicts() error {
	r := j.report
	if r.Conflicts == 0 {
		return nil
	}
	problem := fmt.Sprintf("%d samples conflict with another value that is stored or in an earlier block, such as %s", r.Conflicts, j.firstConflict)
	if j.isVerified() {
		return fmt.Errorf("%w: %s", ErrOtherHistory, problem)
	}
	// The rules of two HA replicas record their own values at the same timestamps.
	isSecondReplica := j.reason != ""
	if !j.waivers.AcceptGaps && !isSecondReplica {
		const replace = "to replace stored values, remove them with deucalion delete-series and import again"
		return &Loss{Waiver: WaiverGaps, Cause: errors.New(problem), Remedy: replace}
	}
	r.Warnings = append(r.Warnings, problem+", and the earlier values stay")
	j.logger.Warn("Imported samples conflict with earlier values, which stay", "id", j.entry.ID, "samples", r.Conflicts, "first", j.firstConflict)
	return nil
}

// firstWrites has the series and timestamps of a block, with the existing values where there are any.
type firstWrites struct {
	promstorage.SeriesSet
	existing    promstorage.SeriesSet
	hasExisting bool // Whether existing is positioned at a series.
	tracker     *progress.Tracker
}

func newFirstWrites(ctx context.Context, existing, added blockdedup.Selector) *firstWrites {
	set := existing(ctx, everySeries)
	return &firstWrites{added(ctx, everySeries), set, set.Next(), progress.From(ctx)}
}

func (s *firstWrites) Err() error { return errors.Join(s.SeriesSet.Err(), s.existing.Err()) }

func (s *firstWrites) Next() bool {
	if !s.SeriesSet.Next() {
		return false
	}
	wanted := s.SeriesSet.At().Labels()
	for s.hasExisting && labels.Compare(s.existing.At().Labels(), wanted) < 0 {
		s.hasExisting = s.existing.Next()
		s.tracker.Tick()
	}
	return s.existing.Err() == nil
}

func (s *firstWrites) isShared() bool {
	return s.hasExisting && labels.Equal(s.existing.At().Labels(), s.SeriesSet.At().Labels())
}

func (s *firstWrites) At() promstorage.Series {
	added := s.SeriesSet.At()
	if !s.isShared() {
		return added
	}
	existing := s.existing.At()
	return &promstorage.SeriesEntry{Lset: added.Labels(), SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator {
		return newFirstWriteIterator(existing, added)
	}}
}

// firstWriteIterator is the iterator of a series of firstWrites.
type firstWriteIterator struct {
	chunkenc.Iterator // The one of added and existing that has the current sample.
	added, existing   chunkenc.Iterator
	addedType         chunkenc.ValueType
	hasExisting       bool // False once existing is exhausted.
}

func newFirstWriteIterator(existing, added promstorage.Series) *firstWriteIterator {
	return &firstWriteIterator{added: added.Iterator(nil), existing: existing.Iterator(nil), hasExisting: true}
}

func (it *firstWriteIterator) Next() chunkenc.ValueType { return it.choose(it.added.Next()) }

func (it *firstWriteIterator) Seek(t int64) chunkenc.ValueType { return it.choose(it.added.Seek(t)) }

func (it *firstWriteIterator) Err() error { return cmp.Or(it.added.Err(), it.existing.Err()) }

func (it *firstWriteIterator) choose(addedType chunkenc.ValueType) chunkenc.ValueType {
	it.Iterator, it.addedType = it.added, addedType
	if addedType == chunkenc.ValNone || !it.hasExisting {
		return addedType
	}
	existingType := it.existing.Seek(it.added.AtT())
	it.hasExisting = existingType != chunkenc.ValNone
	if !it.hasExisting || it.existing.AtT() != it.added.AtT() {
		return addedType
	}
	it.Iterator = it.existing
	return existingType
}
