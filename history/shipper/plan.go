// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

// compactionWindow is the time range of a fully compacted block. Thanos also has a compaction level
// of two days.
const compactionWindow = 24 * compaction.Partition

// span is a set of blocks in the time range [from, to) that are rewritten together.
type span struct {
	from, to int64
	blocks   []bucket.Block // Sorted by precedence.
}

func spanOf(blocks ...bucket.Block) span {
	x := span{blocks[0].MinTime, blocks[0].MaxTime, blocks}
	for _, b := range blocks {
		x.from, x.to = min(x.from, b.MinTime), max(x.to, b.MaxTime)
	}
	return x
}

func (x span) size() (total compaction.Size) {
	for _, b := range x.blocks {
		total = total.Add(sizeOf(b))
	}
	return total
}

// sizeOf returns the size of a block. The catalog does not know the size of its index tables, so
// the whole index counts toward compaction.MaxTableBytes; see planner.measure.
func sizeOf(b bucket.Block) compaction.Size {
	if len(b.Sizes) == 0 {
		return compaction.Size{}
	}
	return compaction.Size{Bytes: b.Bytes(), IndexBytes: b.Sizes[0]}
}

func rangeOf(b bucket.Block) bucket.Range { return bucket.Range{From: b.MinTime, To: b.MaxTime} }

// rewritable reports whether compaction may read and replace a block.
func rewritable(b bucket.Block, scope bucket.Scope) bool {
	mayReplace := b.Writable(scope) && !b.NoCompact
	ownWithoutMeta := b.Health == bucket.NoMeta && b.Owner == bucket.Own
	return mayReplace && (b.Health == bucket.Healthy || ownWithoutMeta)
}

// planner chooses the blocks to rewrite. It does no I/O of its own.
type planner struct {
	catalog  bucket.Catalog
	scope    bucket.Scope
	until    int64 // The upload position.
	maxBytes int64 // The maximum size of a merged block.
	// tableBytes returns compaction.Size.TableBytes, or 0 if that is unknown. It may cost a request.
	tableBytes func(bucket.Block) int64
}

// group identifies blocks that may be merged.
type group struct {
	bucket.Range
	imported bool
}

// groupOf returns the block's compaction window once that is fully uploaded. Until then, only blocks
// with the same time range are merged, so that an import across many uploads does not rewrite them.
func (p planner) groupOf(b bucket.Block) group {
	start := floor(b.MinTime, compactionWindow)
	end := start + compactionWindow
	withinWindow := b.MaxTime <= end
	windowUploaded := end <= p.until
	if withinWindow && windowUploaded {
		return group{Range: bucket.Range{From: start, To: end}}
	}
	// Imported samples lose their lower precedence when they are merged with other blocks, so the
	// local samples of the range must be uploaded first.
	return group{rangeOf(b), b.Imported && b.MaxTime > p.until}
}

// mustRewrite reports whether a block is rewritten whatever that costs, because deleted and expired
// samples have to leave the bucket.
func (p planner) mustRewrite(b bucket.Block) bool {
	lostMeta := b.Health == bucket.NoMeta
	return rewritable(b, p.scope) && (p.catalog.NeedsRewrite(b) || lostMeta)
}

// spans returns the merges that are worthwhile, followed by each block that must be rewritten. A
// block can be in both, so that a merge without disk space does not delay a delete.
func (p planner) spans() []span {
	due, hasParts := map[ulid.ULID]bool{}, map[ulid.ULID]bool{}
	for _, b := range p.catalog.Blocks {
		due[b.ULID], hasParts[b.Lineage.PartOf] = p.mustRewrite(b), true
	}
	var merges, singles []span
	var groups []group
	members := map[group][]bucket.Block{}
	for _, b := range p.catalog.Blocks {
		// The parts of an unfinished rewrite are the record of its progress.
		partOfUnfinished := due[b.Lineage.PartOf]
		if !rewritable(b, p.scope) || partOfUnfinished {
			continue
		}
		if due[b.ULID] {
			singles = append(singles, spanOf(b))
		}
		// Adopted blocks are never merged, because that would interleave the samples of an HA pair.
		adopted := b.Owner != bucket.Own
		rewriteBegun := due[b.ULID] && hasParts[b.ULID]
		g := p.groupOf(b)
		if adopted || rewriteBegun || p.catalog.Dirty.Overlaps(g.Range) {
			continue
		}
		if members[g] == nil {
			groups = append(groups, g)
		}
		members[g] = append(members[g], b)
	}
	for _, g := range groups {
		switch inputs := p.choose(bucket.ByPrecedence(members[g])); len(inputs) {
		case 0:
		case len(members[g]): // Covering the whole window shows a restore that no block is lost.
			merges = append(merges, span{g.From, g.To, inputs})
		default:
			merges = append(merges, spanOf(inputs...))
		}
	}
	return append(merges, singles...)
}

// choose returns the candidates to merge, or nil. Both lists are sorted by precedence.
func (p planner) choose(candidates []bucket.Block) []bucket.Block {
	inputs := p.selectFitting(candidates)
	if inputs == nil {
		return nil
	}
	late, found := p.overtaker(inputs)
	if !found {
		return inputs
	}
	i, _ := slices.BinarySearchFunc(candidates, late, bucket.ComparePrecedence)
	inputs = p.choose(candidates[:i])
	if inputs != nil {
		return inputs
	}
	return p.choose(candidates[i:])
}

// selectFitting is compaction.Select. It asks for the sizes of the tables only if they decide the
// merge, so settled windows and small blocks cost no request.
func (p planner) selectFitting(candidates []bucket.Block) []bucket.Block {
	withoutTables := func(b bucket.Block) compaction.Size {
		size := sizeOf(b)
		size.TableBytes = 1
		return size
	}
	inputs := compaction.Select(candidates, withoutTables, p.maxBytes)
	if inputs == nil || spanOf(inputs...).size().Fits(p.maxBytes) {
		return inputs
	}
	sizes := map[ulid.ULID]compaction.Size{}
	for _, b := range candidates {
		sizes[b.ULID] = p.measure(b)
	}
	return compaction.Select(candidates, func(b bucket.Block) compaction.Size { return sizes[b.ULID] }, p.maxBytes)
}

// measure is sizeOf with the size of the tables.
func (p planner) measure(b bucket.Block) compaction.Size {
	size := sizeOf(b)
	size.TableBytes = p.tableBytes(b)
	return size
}

// overtaker returns the first input that loses against another block, but could win against it as a
// part of the merge, which has the precedence of inputs[0].
func (p planner) overtaker(inputs []bucket.Block) (_ bucket.Block, found bool) {
	first := inputs[0]
	// The parts of one block share their precedence, so the merge could also precede an earlier part.
	notAhead := slices.DeleteFunc(p.neighbors(spanOf(inputs...)), func(other bucket.Block) bool {
		return bucket.ComparePrecedence(other, first) < 0 && other.Precedence() != first.Precedence()
	})
	for _, b := range inputs[1:] {
		for _, other := range notAhead {
			if other.Overlaps(b.MinTime, b.MaxTime-1) && bucket.ComparePrecedence(other, b) < 0 {
				return b, true
			}
		}
	}
	return bucket.Block{}, false
}

// neighbors returns the other blocks in the time range of a span. It omits those of HA replicas,
// which only fill gaps, unless the span is from the same replica.
func (p planner) neighbors(x span) (out []bucket.Block) {
	for _, b := range p.catalog.Blocks {
		isInput := func(input bucket.Block) bool { return input.ULID == b.ULID }
		if b.Overlaps(x.from, x.to-1) && b.Replica == x.blocks[0].Replica && !slices.ContainsFunc(x.blocks, isInput) {
			out = append(out, b)
		}
	}
	return out
}

// shrink returns a merge of fewer blocks if that makes x fit into the available disk space.
func (p planner) shrink(x span, available int64) span {
	for smaller := x; ; {
		if scratchBytes(smaller.size()) <= available {
			return smaller
		}
		p.maxBytes = smaller.size().Bytes*3/4 - 1
		inputs := p.choose(x.blocks)
		if inputs == nil {
			return x
		}
		smaller = spanOf(inputs...)
	}
}
