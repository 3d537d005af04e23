// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/compaction"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

// A block that does not fit on the disk is rewritten in parts, one time range after the other. Each
// part is committed by itself and queried beside the original, so uploads continue in between, and
// another leader can resume. Only the last part names the original as a source, because Thanos and
// restores take that as the proof that the original is no longer needed.

// rewriting is the work on one output block of a span.
type rewriting struct {
	span
	catalog bucket.Catalog
	origin  bucket.Origin
	parts   []bucket.Block // The parts that earlier steps have written.
	out     builtBlock
	last    bool // Whether out completes the rewrite.
}

// rewrite writes the next block that replaces a span. It retires the span's blocks once all their
// samples have been uploaded and verified.
func (l *leader) rewrite(term context.Context, x span) (err error) {
	// Read the log position before the catalog, which must have all deletes up to that position.
	w := &rewriting{span: x, origin: originOf(l.opts.FSM), last: true}
	if w.catalog, err = l.catalog.Get(); err != nil {
		return err
	}
	w.catalog.Expiry = w.catalog.Expiry.Removable()
	store, disk := l.opts.Samples.Store, l.disk()
	b := builder{dir: store.Dir, samples: store.Inputs(w.catalog, x.blocks), reserve: disk.Reserve, maxBytes: diskbudget.Unlimited}
	if len(x.blocks) == 1 {
		if !x.size().Fits(diskbudget.Unlimited) {
			b.maxTableBytes = l.tableBytes(term, x.blocks[0])
		}
		err = w.buildPart(term, b, disk.Available())
	} else {
		planned := func(compaction.Size) bool { return true }
		w.out, err = b.build(term, bucket.Range{From: x.from, To: x.to}, x.size(), planned)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(w.out.dir)) }()
	if err != nil {
		return readError{err}
	}
	var successor *bucket.Block
	if !w.out.empty() {
		if successor, err = l.uploadRewritten(term, w); err != nil {
			return err
		}
	}
	var retired []bucket.Block
	if w.last {
		retired = x.blocks
	}
	if err := l.update(term, func(e *edit) error { e.replace(retired, successor); return nil }); err != nil {
		return err
	}
	l.opts.Logger.Info("Compacted blocks in object storage", "inputs", len(x.blocks),
		"from", timeutil.FormatMillis(x.from), "to", timeutil.FormatMillis(x.to), "samples", w.out.Stats.NumSamples, "complete", w.last)
	return nil
}

// buildPart builds as much of a single block as fits on the disk and has no part yet. The result is
// only empty if the whole block has no samples left.
func (w *rewriting) buildPart(ctx context.Context, b builder, available int64) (err error) {
	original := w.blocks[0]
	w.parts = slices.DeleteFunc(partsOf(w.catalog, original.ULID), func(p bucket.Block) bool { return !p.Readable() })
	remaining := bucket.Ranges{rangeOf(original)}
	for _, p := range w.parts {
		remaining = remaining.Remove(rangeOf(p))
	}
	remaining, err = w.buildFirst(ctx, b, remaining, available)
	w.last = len(remaining) == 0
	// If a delete has emptied the rest since the previous step, repeat samples of an earlier part,
	// because only a last part names the original, and a block cannot be empty.
	for i := len(w.parts) - 1; i >= 0 && err == nil && w.out.empty(); i-- {
		_, err = w.buildFirst(ctx, b, bucket.Ranges{rangeOf(w.parts[i])}, available)
	}
	return err
}

// buildFirst builds w.out from the first samples in the given ranges. It returns the ranges from the
// next sample on.
func (w *rewriting) buildFirst(ctx context.Context, b builder, remaining bucket.Ranges, available int64) (_ bucket.Ranges, err error) {
	for len(remaining) > 0 && w.out.empty() {
		r, expected := b.fittingPrefix(w.blocks[0], remaining[0], available)
		if w.out, err = b.buildPrefix(ctx, r, expected); err != nil {
			return nil, err
		}
		remaining = remaining.Remove(bucket.Range{From: r.From, To: w.out.MaxTime})
		for found := false; len(remaining) > 0 && !found; {
			if remaining[0], found, err = b.skipEmpty(ctx, remaining[0], minBlockSpan); err != nil {
				return nil, err
			}
			if !found {
				remaining = remaining[1:]
			}
		}
	}
	return remaining, nil
}

// fittingPrefix halves r until that range of a block is expected to fit on the disk and into an index.
func (b builder) fittingPrefix(of bucket.Block, r bucket.Range, available int64) (bucket.Range, compaction.Size) {
	whole := sizeOf(of)
	for {
		share := float64(r.To-r.From) / float64(of.MaxTime-of.MinTime)
		size := b.sizeOf(int64(share*float64(whole.Bytes)), int64(share*float64(whole.IndexBytes)))
		half, divisible := firstHalf(r)
		if !divisible || scratchBytes(size) <= available && size.Fits(available) {
			return r, size
		}
		r = half
	}
}

// uploadRewritten uploads w.out, and returns its catalog entry.
func (l *leader) uploadRewritten(term context.Context, w *rewriting) (*bucket.Block, error) {
	inputs, err := l.loadMetas(term, w.blocks)
	if err != nil {
		return nil, err
	}
	parts, err := l.loadMetas(term, w.parts)
	if err != nil {
		return nil, err
	}
	first, external, origin := w.blocks[0], l.labels, w.origin
	origin.Imported, origin.Lineage = first.Imported, first.Precedence()
	origin.Mirror = !slices.ContainsFunc(w.blocks, func(b bucket.Block) bool { return !b.Mirror })
	origin.Adopted = first.Owner == bucket.Adopted
	if origin.Adopted {
		if len(inputs) == 0 {
			return nil, fmt.Errorf("block %s has lost its meta.json", first.ULID)
		}
		external = labels.FromMap(inputs[0].Thanos.Labels)
	}
	inParts := !w.last || len(w.parts) > 0
	if inParts {
		origin.Lineage.PartOf = first.ULID
	}
	inputs = append(inputs, lostParts(w.catalog, w.blocks)...)
	origin.Removals = removalsOf(w.catalog, w.span, slices.Concat(inputs, parts), origin)
	m := newMeta(w.out.BlockMeta, external, origin)
	if w.last {
		for _, p := range w.parts {
			origin.Removals.Parts = append(origin.Removals.Parts, bucket.Part{BlockDesc: descOf(p), Index: origin.Index})
		}
		for _, b := range w.blocks {
			m.Compaction.Parents = append(m.Compaction.Parents, descOf(b))
		}
	} else {
		inputs, origin.Removals.Parts = nil, nil
	}
	b, err := l.uploader().upload(term, w.catalog, w.out.dir, m, inputs)
	if err != nil {
		return nil, err
	}
	b.Inputs = len(w.blocks)
	if origin.Adopted {
		b.Owner, b.Replica, b.Written = bucket.Adopted, first.Replica, first.Written
	}
	return b, nil
}

func descOf(b bucket.Block) tsdb.BlockDesc {
	return tsdb.BlockDesc{ULID: b.ULID, MinTime: b.MinTime, MaxTime: b.MaxTime}
}

// loadMetas returns the meta.json of each block that has one.
func (l *leader) loadMetas(ctx context.Context, blocks []bucket.Block) ([]*bucket.Meta, error) {
	for _, b := range blocks {
		// The listing may have seen a healthy block before its upload was complete.
		if o := l.listing.seen[b.ULID]; o != nil && (o.meta != nil || o.err == nil && b.Health != bucket.Healthy) {
			continue
		}
		m, err := bucket.ReadMeta(ctx, l.store, b.ULID)
		if err != nil {
			return nil, err
		}
		// Cache it, so that a retry needs fewer requests. The next listing completes the
		// observation.
		l.listing.seen[b.ULID] = &observation{meta: m}
	}
	return l.knownMetas(blocks), nil
}
