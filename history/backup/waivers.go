// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

// This file finds the good samples that the target's own settings drop from a restore.

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/url"
	"slices"

	"github.com/dustin/go-humanize/english"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

// checkLimits refuses the losses that are known before the first import, unless they are waived. The
// first block of the source starts at oldest. The Result counts the samples of the waived losses.
func (c *exclusionCounter) checkLimits(ctx context.Context, parts []blockRange, oldest int64) error {
	bySize, err := c.lossBySize(ctx, parts)
	if err != nil {
		return err
	}
	_, refused := c.opts.Judge(c.lossByDefault(parts, oldest), bySize)
	if refused != nil {
		return refusal{refused}
	}
	return nil
}

// refusal is an errRefused that comes after the configuration was restored, which may set the limits.
type refusal struct{ losses error }

func (r refusal) Error() string   { return "no samples were restored: " + r.losses.Error() }
func (r refusal) Unwrap() []error { return []error{errRefused, r.losses} }

// lossByDefault finds the samples that the source has kept, but a retention that nobody has chosen drops.
func (c *exclusionCounter) lossByDefault(parts []blockRange, oldest int64) *imports.Loss {
	cutoff := cutoffFor(imports.DefaultRetention)
	if !c.target.retentionUnset || oldest >= cutoff || !c.sourceKeptLonger(oldest) {
		return nil
	}
	return imports.DefaultRetentionLoss(describeRange(parts, oldest, cutoff))
}

// sourceKeptLonger reports whether the source, whose first block starts at oldest, had a longer
// retention than the target.
func (c *exclusionCounter) sourceKeptLonger(oldest int64) bool {
	b := c.source.backup
	switch {
	case b == nil:
		return true
	case b.Retention.Longest != 0:
		// A policy can extend the retention time beyond that of the series without a rule.
		otherSeries := cmp.Or(b.RetentionPolicy.DefaultRetention(), b.Retention.Longest)
		return b.Retention.Longest > c.target.localRetention || otherSeries > imports.DefaultRetention
	}
	// The first block starts up to one partition before the cutoff, which itself lags.
	return oldest < b.Time.Add(-c.target.localRetention).UnixMilli()-2*compaction.Partition
}

// lossBySize finds the samples for which the size limit certainly has no room. The node refuses any
// other batch that does not fit.
func (c *exclusionCounter) lossBySize(ctx context.Context, parts []blockRange) (*imports.Loss, error) {
	if !c.countsOverSize() {
		return nil, nil
	}
	byAge := cutoffFor(c.target.localRetention)
	parts = slices.DeleteFunc(slices.Clone(parts), func(p blockRange) bool { return p.maxt < byAge })
	if len(parts) == 0 {
		return nil, nil
	}
	oldest := max(parts[0].mint, byAge)
	if c.hasCutBySize() && oldest < c.target.localCutoff() {
		return imports.SizeLimitLoss(describeRange(parts, oldest, c.target.localCutoff())), nil
	}
	// The target may already have the blocks from its first partition on, in a more compact form.
	stored, err := c.target.node.readHistory(ctx, url.Values{"start": {"0"}, "end": {"0"}})
	if err != nil {
		return nil, err
	}
	storedFrom := int64(math.MaxInt64)
	if len(stored.Partitions) > 0 {
		storedFrom = stored.Partitions[0].Start
	}
	var lacking []storage.BlockSize
	for _, p := range parts {
		if c.target.cutoff() <= p.mint && p.maxt < storedFrom {
			lacking = append(lacking, storage.BlockSize{MaxTime: p.maxt + 1, Bytes: p.block.Bytes})
		}
	}
	cutoff, exceeded := storage.CutoffToFit(lacking, c.target.sizeBytes)
	if !exceeded {
		return nil, nil
	}
	return imports.SizeLimitLoss("at least " + describeRange(parts, oldest, cutoff)), nil
}

// hasCutBySize reports whether the size limit has already raised the target's cutoff, for example
// during an earlier attempt. That does not count if the target is the source cluster itself, whose
// oldest samples are bound to expire after a backup.
func (c *exclusionCounter) hasCutBySize() bool {
	t := c.target
	limitedBySize := !t.hasBucket() && t.localCutoff() > cutoffFor(t.localRetention)+expiryMargin.Milliseconds()
	isSource := c.source.backup != nil && c.source.backup.ClusterID == t.state.ClusterID
	return limitedBySize && !isSource
}

// checkOverSize fails if the size limit drops restored samples after all, because the target has grown.
func (c *exclusionCounter) checkOverSize() error {
	r := c.report.result
	var loss *imports.Loss
	switch {
	case r.OverSize > 0:
		loss = imports.SizeLimitLoss(fmt.Sprintf("about %d restored samples before %s", r.OverSize, timeutil.FormatMillis(r.OverSizeBefore.UnixMilli())))
	case r.Expired > 0 && c.hasCutBySize():
		loss = imports.SizeLimitLoss("the samples before " + timeutil.FormatMillis(c.target.cutoff()))
	}
	_, refused := c.opts.Judge(loss)
	return refused
}

// describeRange describes the samples of the sorted parts in [from, to).
func describeRange(parts []blockRange, from, to int64) string {
	text := fmt.Sprintf("the samples from %s to %s", timeutil.FormatMillis(from), timeutil.FormatMillis(to))
	affected := slices.DeleteFunc(slices.Clone(parts), func(p blockRange) bool { return p.mint >= to })
	if len(affected) == 0 {
		return text
	}
	return fmt.Sprintf("%s in %s, such as %s", text, english.Plural(len(affected), "block", ""), affected[0].block.ULID)
}
