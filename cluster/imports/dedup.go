// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockdedup"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Dedup decides whether an import is treated as a second HA replica. Such an import only fills the
// gaps in the existing samples, which are never removed.
//
// The importing node drops the other samples before it distributes the blocks. The log entry and
// its effect are therefore the same as for any import.
type Dedup string

// Values of Dedup.
const (
	// DedupAuto deduplicates if the samples prove that two servers recorded them, or if a block has a
	// replica label and is interleaved with the existing samples.
	DedupAuto Dedup = "auto"
	// DedupInterleaved deduplicates if a block is interleaved with the existing samples. It is for
	// blocks that are known to be the record of a server.
	DedupInterleaved Dedup = "interleaved"
	DedupAlways      Dedup = "always"
	DedupNever       Dedup = "never"
)

// ParseDedup parses the value that a user has chosen. The default is DedupAuto.
func ParseDedup(s string) (Dedup, error) {
	switch d := cmp.Or(Dedup(s), DedupAuto); d {
	case DedupAuto, DedupAlways, DedupNever:
		return d, nil
	}
	return "", fmt.Errorf("invalid value %q for dedup; use auto, always or never", s)
}

// SetStored sets the existing samples against which imports are deduplicated, if there are more
// than the local ones. They must not include samples that another program may delete. SetStored
// must be called before the first import.
func (m *Importer) SetStored(q promstorage.Queryable) { m.stored = q }

var everySeries = labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")

// dedupState is what an import has learned from its blocks so far.
type dedupState struct {
	seen []seenBlock
	// reason says why the import is taken for a second replica. It is empty unless it is.
	reason string
	// undecided reports that samples were interleaved with existing ones for lack of proof.
	undecided bool
}

type seenBlock struct {
	replica, origin  string // See stagedBlock.
	minTime, maxTime int64
}

// decide reports whether a block is from a second replica.
func (s *dedupState) decide(mode Dedup, b seenBlock, c blockdedup.Comparison) bool {
	// Out-of-order and imported samples are in blocks that overlap the others of their own server.
	overlapsOwn := slices.ContainsFunc(s.seen, func(x seenBlock) bool {
		return x.replica == b.replica && x.minTime < b.maxTime && b.minTime < x.maxTime
	})
	s.seen = append(s.seen, b)
	reason, interleaved := "", c.Alternating || c.Conflicting
	switch {
	case mode == DedupAlways:
		reason = "as requested"
	case c.Proof != "":
		reason = "because two servers recorded " + c.Proof
	case overlapsOwn:
	case interleaved && b.replica != "":
		reason = "because a block has the labels " + b.replica
	case interleaved && mode == DedupInterleaved:
		reason = "because they are from another server"
	default:
		// A block that lies in a gap has no proof of its own, but its edges need the same care.
		reason = s.reason
	}
	s.reason, s.undecided = cmp.Or(s.reason, reason), s.undecided || reason == "" && c.Alternating && !overlapsOwn
	return reason != ""
}

// reportDedup adds the decision to the warnings.
func (j *preparation) reportDedup() {
	r := j.report
	if r.Deduplicated > 0 {
		r.Warnings = append(r.Warnings, fmt.Sprintf("%d samples were left out: the blocks are treated as a second HA replica %s, "+
			"and only fill gaps. This is expected if the cluster or another server has scraped the same targets at the same time. "+
			"Import again with --dedup=never (API: dedup=never) only if the samples are different measurements with the same labels, "+
			"because it stores both sets", r.Deduplicated, j.reason))
		j.logger.Info("Deduplicated the import of a second HA replica", "id", j.entry.ID, "left_out", r.Deduplicated, "reason", j.reason)
	}
	if j.undecided {
		r.Warnings = append(r.Warnings, "samples were added between existing samples of the same series; "+
			"if they are from a second HA replica, delete them and import both replicas again with dedup=always")
	}
}

// deduplicate returns the block to import instead of whole, which is prepared from b. The result
// has no samples and no files if the block is redundant.
func (j *preparation) deduplicate(ctx context.Context, b stagedBlock, whole storage.Prepared) (p storage.Prepared, err error) {
	if j.opts.Dedup == DedupNever {
		return whole, nil
	}
	parent, fill := j.path(j.entry.ID), filepath.Join(j.uploadDir, "fill-"+whole.ULID.String())
	found, err := j.writeFill(ctx, seenBlock{b.replica, b.origin, whole.MinTime, whole.MaxTime}, whole, fill)
	switch {
	case err != nil || found.leftOut == 0:
		return whole, errors.Join(err, os.RemoveAll(fill))
	case found.samples == 0:
		p.ULID = whole.ULID
	default:
		if p, err = j.prepare(ctx, fill, parent, j.maxTime, true); err != nil {
			return p, err
		}
	}
	j.report.Deduplicated += found.leftOut
	j.report.Duplicates += int64(found.shared)
	return p, errors.Join(os.RemoveAll(fill), os.RemoveAll(whole.Dir(parent)))
}

// fillStats counts the samples of a second replica's block.
type fillStats struct {
	samples uint64 // In the new block.
	shared  uint64 // Not in the new block, but their timestamp is stored.
	leftOut uint64 // Neither in the new block nor stored.
}

// writeFill decides whether a block is from a second replica. If so, it writes the samples that
// fill gaps as a block into the new directory dir.
func (j *preparation) writeFill(ctx context.Context, b seenBlock, whole storage.Prepared, dir string) (s fillStats, err error) {
	var open openBlocks
	defer open.closeAndRecover(&err)
	mint, maxt := whole.MinTime, whole.MaxTime-1
	added, err := open.block(whole.Dir(j.path(j.entry.ID)), math.MinInt64, math.MaxInt64)
	if err != nil {
		return s, err
	}
	existing, err := j.existing(&open, j.stored, mint, maxt)
	if err != nil {
		return s, err
	}
	before, err := blockdedup.Compare(ctx, existing(ctx, everySeries), added(ctx, everySeries))
	if err == nil && before.Alternating {
		err = j.checkOrigin(b)
	}
	if err != nil || !j.decide(j.opts.Dedup, b, before) || before.Shared == whole.Samples {
		return s, err
	}
	from, to := blockdedup.Widen(mint, maxt)
	around, err := j.existing(&open, j.stored, from, to)
	if err != nil {
		return s, err
	}
	space, err := j.reserve(dir, whole.Bytes())
	if err != nil {
		return s, err
	}
	defer space.Release()
	merge := &blockdedup.Merge{Stored: around, Replicas: []blockdedup.Selector{added}, MinTime: mint, MaxTime: maxt}
	meta, err := blocks.Write(ctx, dir, tsdb.BlockMeta{ULID: whole.ULID, MinTime: whole.MinTime, MaxTime: whole.MaxTime},
		func() promstorage.SeriesSet { return merge.Select(ctx, everySeries) })
	if err != nil {
		return s, err
	}
	s = fillStats{samples: meta.Stats.NumSamples, shared: before.Shared, leftOut: whole.Samples - before.Shared}
	if s.samples == 0 {
		return s, nil
	}
	// The new block may have stale markers that the original lacks, so its size is not enough.
	fill, err := open.block(dir, math.MinInt64, math.MaxInt64)
	if err != nil {
		return s, err
	}
	after, err := blockdedup.Compare(ctx, union(existing, fill)(ctx, everySeries), added(ctx, everySeries))
	s.leftOut = whole.Samples - after.Shared
	return s, err
}

// existing returns the samples in a closed range that take precedence over the next block: the
// stored ones, and those of the earlier blocks of the import.
func (j *preparation) existing(open *openBlocks, stored promstorage.Queryable, mint, maxt int64) (blockdedup.Selector, error) {
	q, err := stored.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	*open = append(*open, q)
	all := []blockdedup.Selector{blockdedup.SelectorOf(q)}
	for i, b := range slices.Concat(j.old, j.entry.Blocks) {
		parent := j.path(j.entry.ID)
		if i < len(j.old) {
			parent = j.uploadDir
		}
		if b.MinTime <= maxt && mint < b.MaxTime {
			earlier, err := open.block(b.Dir(parent), mint, maxt)
			if err != nil {
				return nil, err
			}
			all = append(all, earlier)
		}
	}
	return union(all...), nil
}

func union(all ...blockdedup.Selector) blockdedup.Selector {
	return func(ctx context.Context, ms ...*labels.Matcher) promstorage.SeriesSet {
		var sets []promstorage.SeriesSet
		for _, one := range all {
			sets = append(sets, one(ctx, ms...))
		}
		return seriesutil.MergeSets(querier.Overlay, sets...)
	}
}

// openBlocks holds the queriers that one comparison has opened.
type openBlocks []io.Closer

// block opens the closed range [mint, maxt] of the block in dir.
func (o *openBlocks) block(dir string, mint, maxt int64) (blockdedup.Selector, error) {
	q, err := blockfile.OpenQuerier(dir, mint, maxt)
	if err != nil {
		return nil, err
	}
	*o = append(*o, q)
	return blockdedup.SelectorOf(q), nil
}

// closeAndRecover closes the queriers, and adds their errors to err. It must be deferred directly,
// because it also converts a panic, which TSDB raises on some corrupt files.
func (o *openBlocks) closeAndRecover(err *error) {
	r := recover()
	if r != nil {
		*err = fmt.Errorf("%w: panic while reading the block: %v", ErrRejected, r)
	}
	for _, c := range *o {
		*err = errors.Join(*err, c.Close())
	}
}
