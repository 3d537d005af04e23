// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ship

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/storage/plan"
)

const (
	// compactionWindow is the time range of a fully compacted block. Thanos also has a compaction
	// level of two days.
	compactionWindow = 24 * plan.Partition
	// taskSlice limits how long a task that processes many blocks keeps the other tasks waiting.
	taskSlice = 5 * time.Second
)

// span is a set of blocks that are compacted into one block for the time range [from, to).
type span struct {
	from, to int64
	blocks   []catalog.Block
}

// spans groups blocks, which must be sorted by time. Overlapping blocks form a span. So do all
// blocks in a compaction window that is fully uploaded, unless a block crosses a boundary of that
// window. until is the upload position.
func spans(blocks []catalog.Block, until int64) (out []span) {
	var groups []span
	for _, b := range blocks {
		if last := len(groups) - 1; last >= 0 && b.MinTime < groups[last].to {
			groups[last].to = max(groups[last].to, b.MaxTime)
			groups[last].blocks = append(groups[last].blocks, b)
		} else {
			groups = append(groups, span{b.MinTime, b.MaxTime, []catalog.Block{b}})
		}
	}
	crossed := map[int64]bool{}
	for _, g := range groups {
		if first, last := floor(g.from, compactionWindow), floor(g.to-1, compactionWindow); first != last {
			crossed[first], crossed[last] = true, true
		}
	}
	for _, g := range groups {
		if w := floor(g.from, compactionWindow); !crossed[w] && w+compactionWindow <= until {
			g.from, g.to = w, w+compactionWindow
		}
		if last := len(out) - 1; last >= 0 && out[last].from == g.from {
			out[last].blocks = append(out[last].blocks, g.blocks...)
		} else {
			out = append(out, g)
		}
	}
	return out
}

// rewritable reports whether compaction may read and replace a block.
func rewritable(b catalog.Block, scope catalog.Scope) bool {
	return b.Writable(scope) && !b.NoCompact && (b.Health == catalog.Healthy || b.Health == catalog.NoMeta && b.Owner == catalog.Own)
}

// compactions returns the spans that need a new block. Adopted blocks are always rewritten one at a
// time, because compacting the blocks of an HA pair together would interleave their samples.
func compactions(c catalog.Catalog, scope catalog.Scope, until int64) (out []span) {
	var own []catalog.Block
	for _, b := range c.Blocks {
		switch {
		case !rewritable(b, scope):
		case b.Owner == catalog.Own:
			own = append(own, b)
		case c.NeedsRewrite(b):
			out = append(out, span{b.MinTime, b.MaxTime, []catalog.Block{b}})
		}
	}
	for _, x := range spans(own, until) {
		first := x.blocks[0]
		// Imported samples lose their lower precedence when they are compacted with other blocks,
		// so the local samples of the range must be uploaded first.
		mixed := slices.ContainsFunc(x.blocks, func(b catalog.Block) bool { return b.Imported != first.Imported })
		if c.Dirty.Overlaps(catalog.Range{From: x.from, To: x.to}) || mixed && x.to > until {
			continue
		}
		if len(x.blocks) > 1 || c.NeedsRewrite(first) || first.Health == catalog.NoMeta {
			out = append(out, x)
		}
	}
	return out
}

// compact retires the blocks whose samples are all deleted or, if there are none, compacts one
// span.
func (l *leader) compact(term context.Context, c catalog.Catalog) (more bool, err error) {
	if !l.mayRetire(c) || slices.ContainsFunc(c.Changes, func(x fsm.Change) bool { return len(x.Selectors) == 0 }) {
		return false, nil
	}
	wiped := slices.DeleteFunc(slices.Clone(c.Blocks), func(b catalog.Block) bool {
		return !b.Writable(l.scope) || b.NoCompact || b.Readable() && !b.Masked || !c.Pending(b).CoversBlock(b)
	})
	if len(wiped) > 0 {
		err := l.update(term, func(e *edit) error { e.replace(wiped, nil); return nil })
		return err == nil, err
	}
	c.Expiry = c.Expiry.Removable()
	all := compactions(c, l.scope, UploadPosition(l.opts.FSM))
	slices.SortStableFunc(all, func(a, b span) int { return l.compareLastFailure(a.blocks[0].ULID, b.blocks[0].ULID) })
	for _, x := range all {
		key := blockTask{"compact", x.blocks[0].ULID}
		if !l.due(key) {
			continue
		}
		if err := l.rewrite(term, x); err != nil {
			return true, l.blockFailed(term, key, fmt.Errorf("range from %s: %w", formatTime(x.from), err), x.blocks...)
		}
		return true, nil
	}
	return false, nil
}

// rewrite compacts the blocks of a span into one block, and retires them once the new block has
// been uploaded and verified.
func (l *leader) rewrite(term context.Context, x span) (err error) {
	inputs, err := l.loadMetas(term, x.blocks)
	if err != nil {
		return err
	}
	first, external := x.blocks[0], l.labels
	// Read the log position before the catalog, which must have all deletes up to that position.
	origin := originOf(l.opts.FSM)
	origin.Imported = !slices.ContainsFunc(x.blocks, func(b catalog.Block) bool { return !b.Imported })
	origin.Mirror = !slices.ContainsFunc(x.blocks, func(b catalog.Block) bool { return !b.Mirror })
	if origin.Adopted = first.Owner == catalog.Adopted; origin.Adopted {
		if len(inputs) == 0 {
			return fmt.Errorf("block %s has lost its meta.json", first.ULID)
		}
		external = labels.FromMap(inputs[0].Thanos.Labels)
	}
	c, err := l.catalog.Get()
	if err != nil {
		return err
	}
	c.Expiry = c.Expiry.Removable()
	origin.Removals = removalsOf(c, x, inputs, origin)
	dir, m, err := l.opts.Samples.Store.Compact(term, c, x.blocks, tsdb.BlockMeta{MinTime: x.from, MaxTime: x.to})
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if err != nil {
		return readError{err}
	}
	var b *catalog.Block
	if m.Stats.NumSamples > 0 {
		if b, err = l.uploader().upload(term, c, dir, newMeta(m, external, origin), inputs); err != nil {
			return err
		}
		if b.Inputs = len(x.blocks); origin.Adopted {
			b.Owner, b.Replica, b.Written = catalog.Adopted, first.Replica, first.Written
		}
	}
	if err := l.update(term, func(e *edit) error { e.replace(x.blocks, b); return nil }); err != nil {
		return err
	}
	l.opts.Logger.Info("Compacted blocks in object storage",
		"inputs", len(x.blocks), "from", formatTime(x.from), "to", formatTime(x.to), "samples", m.Stats.NumSamples)
	return nil
}

// loadMetas returns the meta.json of each block that has one.
func (l *leader) loadMetas(ctx context.Context, blocks []catalog.Block) ([]*bucket.Meta, error) {
	for _, b := range blocks {
		// The listing may have seen a healthy block before its upload was complete.
		if o := l.listing.seen[b.ULID]; o != nil && (o.meta != nil || o.err == nil && b.Health != catalog.Healthy) {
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
