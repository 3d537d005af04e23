// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package recovery

import (
	"cmp"
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// addUnlisted fills the gaps of the replayed state from the blocks that no usable manifest or log
// entry has supplied, such as those in live/.
func (r *replay) addUnlisted(ctx context.Context) error {
	dir, err := os.MkdirTemp(r.scratch, "unlisted")
	if err != nil {
		return err
	}
	found, err := r.linkUnlisted(ctx, dir)
	if err != nil || len(found) == 0 {
		return err
	}
	// The blocks may have samples of entries that the tables do not reflect.
	if _, err := r.salvager.Skip(r.Index+1, r.end, nil); err != nil {
		return err
	}
	var ranges tombstones.Intervals
	for _, f := range found {
		r.salvager.SamplesAdded(f.MaxTime - 1)
		ranges = ranges.Add(timeRange(f))
		r.mostlyKept = r.mostlyKept.Add(timeRange(f))
	}
	r.corrupt("blocks that no intact snapshot lists: %d; their samples from %s to %s are recovered",
		len(found), formatTime(ranges[0].Mint), formatTime(ranges[len(ranges)-1].Maxt))
	slices.SortStableFunc(found, func(a, b blocks.Files) int { return cmp.Compare(a.Pos, b.Pos) }) // The first write wins.
	if found[len(found)-1].Pos > r.Index && !r.isTailLost() {
		r.problem("the log after index %d, except for the samples that were already in blocks", r.Index)
	}
	r.fsm.Storage().SetPosition(r.Index)
	return r.fsm.Storage().Import(dir, found, func(storage.ImportStats) {})
}

// linkUnlisted links the blocks for addUnlisted into dir. It goes from the newest to the oldest, so
// that it can skip the sources of a compaction, which may still have deleted samples.
func (r *replay) linkUnlisted(ctx context.Context, dir string) (found []blocks.Files, _ error) {
	var complete []tsdb.BlockMeta
	for _, id := range slices.Backward(slices.SortedFunc(maps.Keys(r.inventory), ulid.ULID.Compare)) {
		c := r.inventory[id]
		files := c.longestFiles()
		if files["index"] == "" {
			continue
		}
		meta, _ := blocks.ReadMeta(filepath.Dir(cmp.Or(files["meta.json"], files["index"]))) // readCopies reports errors.
		wanted := r.wantedFrom(c.listed.Pos)
		isWanted := len(intersect(wanted, timeRange(blocks.Files{MinTime: meta.MinTime, MaxTime: meta.MaxTime}))) > 0
		isCompacted := slices.ContainsFunc(complete, func(m tsdb.BlockMeta) bool { return isSourceOf(meta, m) })
		if r.used[id] {
			complete = append(complete, meta)
		}
		if r.used[id] || !isWanted || isCompacted {
			continue
		}
		b, loss, err := r.readCopies(ctx, c)
		if err == nil {
			b, err = r.hideDeleted(ctx, b, c, dir, deletesOutside(wanted))
		}
		switch {
		case isLoss(err):
			r.corrupt("no part of block %s is usable: %v", c.dirs[0], err)
			continue
		case err != nil:
			return nil, err
		case loss.chunks == 0:
			complete = append(complete, meta)
		default:
			r.lostChunks += loss.chunks
		}
		found = append(found, b.Files)
	}
	return found, nil
}

// wantedFrom returns the time ranges in which a block with the log position pos can have samples
// that the replayed state lacks.
func (r *replay) wantedFrom(pos uint64) tombstones.Intervals {
	positionKnown := pos > 0
	coveredBySnapshot := positionKnown && r.base != nil && pos <= r.base.Index
	newerThanLog := pos > r.Index
	mayBeFromLostTail := !positionKnown && r.isTailLost()
	logHasGap := r.stateLostFrom > 0
	switch {
	case coveredBySnapshot:
		return nil
	case newerThanLog, mayBeFromLostTail, logHasGap:
		return tombstones.Intervals{allTime}
	}
	return r.salvager.Lost
}

// isSourceOf reports whether the block a was compacted into b.
func isSourceOf(a, b tsdb.BlockMeta) bool {
	isOutside := func(id ulid.ULID) bool { return !slices.Contains(b.Compaction.Sources, id) }
	sharesSources := len(a.Compaction.Sources) > 0 && !slices.ContainsFunc(a.Compaction.Sources, isOutside)
	isWithin := b.MinTime <= a.MinTime && a.MaxTime <= b.MaxTime
	return sharesSources && isWithin && a.Compaction.Level < b.Compaction.Level
}

// readCopies makes one readable block of the longest files and all tombstones of c.
func (r *replay) readCopies(ctx context.Context, c *copies) (b block, loss chunkLoss, _ error) {
	parent, err := os.MkdirTemp(r.scratch, "copies")
	if err != nil {
		return b, loss, err
	}
	b = block{c.listed, c.listed.Dir(parent)}
	for name, path := range c.longestFiles() {
		if err := durable.Link(path, filepath.Join(b.dir, name)); err != nil {
			return b, loss, err
		}
	}
	dead, err := c.tombstones()
	if err == nil && dead.N > 0 {
		_, err = tombstones.WriteFile(r.logger, b.dir, dead)
	}
	if err != nil {
		return b, loss, err
	}
	b.Files.Files = nil
	return r.salvageBlock(ctx, b)
}
