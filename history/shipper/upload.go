// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"

	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

// maxFailedComparisons is the number of attempts to find the samples that earlier uploads lack. All
// samples are uploaded after that, because a corrupt or archived block must not stop the uploads.
const maxFailedComparisons = 3

// uploadNext uploads the next two-hour range, once the log accepts no more samples for it.
func (l *leader) uploadNext(term context.Context, c bucket.Catalog) (more bool, err error) {
	oldest, err := l.opts.FSM.StartTime()
	from, decided := UploadPosition(l.opts.FSM), l.opts.FSM.AppendHorizon()
	if err != nil || decided == math.MinInt64 {
		return false, err
	}
	// If the clocks were ahead or the out-of-order window has grown, uploaded ranges can change
	// again. Move the upload position back.
	if end := floor(decided, compaction.Partition); from > end {
		return true, l.update(term, func(e *edit) error { e.until = end; return nil })
	}
	if oldest >= decided {
		return false, nil
	}
	r := bucket.Range{From: floor(max(from, oldest), compaction.Partition), To: floor(decided, compaction.Partition)}
	if r.From >= r.To {
		return false, nil
	}
	if ok, err := l.mayUpload(c); !ok {
		return false, err
	}
	r.To = l.stepEnd(r, compaction.Partition)
	return l.uploadLocal(term, r, func(e *edit, end int64) {
		e.until = r.To
		e.state.Dirty = e.state.Dirty.Add(bucket.Range{From: end, To: r.To})
	})
}

// uploadDirty uploads the samples that the bucket lacks before the upload position, because of an
// import, a lost block, or an upload that did not fit on the disk in one piece.
func (l *leader) uploadDirty(term context.Context, c bucket.Catalog) (more bool, err error) {
	if len(c.Dirty) == 0 {
		return false, nil
	}
	r := c.Dirty[0]
	done := func(e *edit, end int64) {
		e.state.Dirty = e.state.Dirty.Remove(bucket.Range{From: math.MinInt64, To: end})
	}
	if r.To <= c.Cutoff { // Retention has already dropped the range and counted the loss.
		return true, l.update(term, func(e *edit) error { done(e, r.To); return nil })
	}
	if ok, err := l.mayUpload(c); !ok {
		return false, err
	}
	if r.From < c.Cutoff {
		r.From = max(r.From, floor(c.Cutoff, compaction.Partition))
	}
	r.To = l.stepEnd(r, compactionWindow)
	return l.uploadLocal(term, r, done)
}

// stepEnd returns the end of the first aligned step of r. If that step has no local samples, it
// returns the end of all empty steps, so that they take one log entry together.
func (l *leader) stepEnd(r bucket.Range, step int64) int64 {
	firstEnd := floor(r.From, step) + step
	if firstEnd >= r.To {
		return r.To
	}
	emptyUntil := r.To
	for p := range l.opts.FSM.Storage().Partitions(0) {
		if start := p * compaction.Partition; start+compaction.Partition > r.From {
			emptyUntil = min(emptyUntil, floor(start, step))
		}
	}
	return max(firstEnd, emptyUntil)
}

// mayUpload reports whether local samples may be uploaded now.
func (l *leader) mayUpload(c bucket.Catalog) (bool, error) {
	if err := l.opts.Incomplete(l.term); err != nil {
		l.opts.Logger.Debug("Upload is waiting", "reason", err)
		return false, nil
	}
	return l.mayWrite(c)
}

// uploadLocal uploads the local samples from the start of r as a new block, as far as they fit on the
// disk. It commits the block together with the changes that done makes for the block's end. The new
// block only replaces unreadable blocks that were made from the same local samples.
func (l *leader) uploadLocal(term context.Context, r bucket.Range, done func(e *edit, end int64)) (more bool, err error) {
	origin := originOf(l.opts.FSM) // Read the log position before the samples and the catalog.
	origin.Mirror = true
	out, err := l.buildLocal(term, r)
	defer func() { err = errors.Join(err, os.RemoveAll(out.dir)) }()
	if err != nil {
		return false, err
	}
	c, err := l.catalog.Get() // The cutoff may have moved while the block was written.
	if err != nil {
		return false, err
	}
	r.To = out.MaxTime
	repaired := repairedBy(c, r)
	var b *bucket.Block
	if !out.empty() {
		if b, err = l.uploader().upload(term, c, out.dir, newMeta(out.BlockMeta, l.labels, origin), l.knownMetas(repaired)); err != nil {
			return false, fmt.Errorf("range from %s: %w", timeutil.FormatMillis(r.From), err)
		}
	}
	err = l.update(term, func(e *edit) error {
		e.replace(repaired, b)
		done(e, r.To)
		return nil
	})
	if err == nil && b != nil {
		l.opts.Logger.Info("Uploaded block", "block", b.ULID,
			"from", timeutil.FormatMillis(r.From), "to", timeutil.FormatMillis(r.To), "samples", out.Stats.NumSamples, "repairs", len(repaired))
	}
	return err == nil, err
}

// repairedBy returns the unreadable blocks whose repair the upload of r completes. The whole range
// of such a block has been dirty, so the times that no longer are have been uploaded again.
func repairedBy(c bucket.Catalog, r bucket.Range) (repaired []bucket.Block) {
	stillDirty := c.Dirty.Remove(r)
	for _, b := range c.Blocks {
		local := b.Mirror && b.MinTime >= c.Kept
		endsHere := r.From < b.MaxTime && b.MaxTime <= r.To
		if !b.Readable() && local && endsHere && !stillDirty.Overlaps(rangeOf(b)) {
			repaired = append(repaired, b)
		}
	}
	return repaired
}

// buildLocal builds a block from the local samples at the start of r that earlier uploads lack. It
// includes hidden samples, because the nodes may drop them before the policy is reverted.
func (l *leader) buildLocal(ctx context.Context, r bucket.Range) (builtBlock, error) {
	c, err := l.catalog.Get()
	if err != nil {
		return builtBlock{}, err
	}
	c.Expiry = c.Expiry.Removable()
	store, local := l.opts.Samples.Store, storage.QueryableFunc(l.opts.FSM.Storage().RetainedQuerier)
	// Imported blocks do not count, because local samples take precedence over them.
	uploaded := slices.DeleteFunc(slices.Clone(c.Blocks), func(b bucket.Block) bool {
		return b.Owner != bucket.Own || b.Scope != l.scope || b.Imported || !b.Readable() || !b.Overlaps(r.From, r.To-1)
	})
	if len(uploaded) > 0 && len(repairedBy(c, r)) == 0 {
		missing := difference(local, store.Inputs(c, uploaded))
		out, err := uploadBuilder(store.Dir, l.disk(), missing).buildPrefix(ctx, r, compaction.Size{})
		if err == nil || errors.Is(err, durable.ErrDiskFull) {
			l.failedComparisons = 0
			return out, err
		}
		if l.failedComparisons++; l.failedComparisons < maxFailedComparisons {
			return out, fmt.Errorf("compare local samples with earlier uploads: %w", err)
		}
		l.failedComparisons = 0
		l.opts.Logger.Warn("Cannot compare local samples with earlier uploads; uploading the whole range", "from", timeutil.FormatMillis(r.From), "err", err)
	}
	out, err := uploadBuilder(store.Dir, l.disk(), local).buildPrefix(ctx, r, compaction.Size{})
	l.opts.FSM.StopOnWriteError(err)
	return out, err
}
