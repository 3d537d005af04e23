// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockfile"
)

// ErrNoBucket means that an import has samples for the cluster's object storage, which this node
// is not configured to use.
var ErrNoBucket = errors.New("the cluster keeps old samples in object storage, but this node has no --objstore.config-file")

// checkBucket fails if a block that starts at minTime has samples that only the object storage can
// keep, and this node cannot upload them.
func (m *Importer) checkBucket(block string, minTime, cutoff int64) error {
	if m.uploadOld != nil || minTime >= cutoff || !m.fsm.Settings().Bucket {
		return nil
	}
	return fmt.Errorf("block %s has samples before %s: %w; set the flag and restart the node, or import through another node",
		block, timeutil.FormatMillis(cutoff), ErrNoBucket)
}

// installedBlock is a block of an import that the nodes install.
type installedBlock struct {
	name   string // ULID in the source.
	dir    string
	report int   // Index in Report.Blocks.
	cutoff int64 // Retention cutoff when the block was prepared.
	// The block in dir may combine several. This one has its samples in [minTime, maxTime).
	minTime, maxTime int64
}

// reportExpired adjusts the report of a committed import for samples that are outside the
// retention.
func (j *preparation) reportExpired(ctx context.Context) error {
	if j.uploadOld != nil {
		return nil
	}
	r := j.report
	now := j.Retention()
	r.ExpectedCutoff = j.sizeCutoff()
	for _, k := range j.installs {
		// Lowering the cutoff deletes the samples below it, so the higher of the two values
		// applies.
		b, cutoff := &r.Blocks[k.report], max(k.cutoff, now.Cutoff)
		if err := j.checkBucket(k.name, b.MinTime, cutoff); err != nil {
			return err
		}
		switch {
		case b.MinTime < cutoff:
			expired, err := blockfile.CountSamples(ctx, k.dir, k.minTime, min(k.maxTime, cutoff)-1)
			if err != nil {
				return fmt.Errorf("count the expired samples of block %s: %w", k.name, err)
			}
			r.Warnings = append(r.Warnings,
				fmt.Sprintf("block %s is only partly imported: %d of its %d samples are older than the retention, which reaches back to %s; %s",
					k.name, expired.Samples, b.Samples, timeutil.FormatMillis(cutoff), raiseRetention))
			r.Expired += expired.Samples
			r.Samples -= expired.Samples
			b.Samples -= expired.Samples
			b.MinTime = min(cutoff, b.MaxTime)
		case b.MinTime < now.Expected && !j.fsm.Settings().Bucket:
			j.warnOfBlock(k.name, fmt.Sprintf(": the retention is about to drop its samples before %s; %s",
				timeutil.FormatMillis(now.Expected), raiseRetention))
		}
	}
	return nil
}

// sizeCutoff returns Report.ExpectedCutoff.
func (m *Importer) sizeCutoff() int64 {
	age, size := m.cluster.Settings.RetentionLimits()
	if size == 0 || m.uploadOld != nil || m.fsm.Settings().Bucket {
		return 0
	}
	byAge := int64(math.MinInt64)
	if age > 0 {
		// The replicated cutoff follows the leader's clock, which may be ahead of this node's.
		const clockMargin = time.Minute
		byAge = time.Now().Add(clockMargin - age).UnixMilli()
	}
	expected := m.Retention().Expected
	if expected <= byAge {
		return 0
	}
	return expected
}

const raiseRetention = "to keep these samples, raise the retention on all nodes and import again"

// reportBucketRetention warns of a block that starts before the retention of the object storage.
func (j *preparation) reportBucketRetention(name string, minTime int64) {
	oldest := j.limits.oldestKept(j.began)
	if j.limits.Bucket && minTime < oldest {
		j.warnOfBlock(name, fmt.Sprintf(
			": the retention of the object storage drops its samples before %s; to keep them, raise --objstore.retention and import again",
			timeutil.FormatMillis(oldest)))
	}
}

// countExpiredByPolicy counts the samples of a prepared block that the retention policy expires.
// They are imported like all others, but queries do not return them.
func (j *preparation) countExpiredByPolicy(ctx context.Context, p storage.Prepared) error {
	// The replicated cutoffs lag behind, especially in a new cluster.
	policy := j.fsm.RetentionState().Hiding().At(time.Now().UnixMilli())
	if policy.HighestCutoff() <= p.MinTime {
		return nil
	}
	n, err := blockfile.SamplesBefore(ctx, p.Dir(j.path(j.entry.ID)), policy.Cutoff)
	j.report.ExpiredByPolicy += n
	return err
}

func (j *preparation) reportPolicy() {
	r := j.report
	switch {
	case r.ExpiredByPolicy == 0:
	case len(j.fsm.RetentionPolicy()) == 0:
		r.Warnings = append(r.Warnings, fmt.Sprintf(
			"the recently shortened retention time hides %d of the %d samples; to keep them, raise it within the undo window", r.ExpiredByPolicy, r.Samples))
	default:
		r.Warnings = append(r.Warnings, fmt.Sprintf(
			"the retention policy removes %d of the %d samples; to keep them, change the policy and import again", r.ExpiredByPolicy, r.Samples))
	}
}
