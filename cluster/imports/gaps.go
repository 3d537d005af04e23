// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockfile"
)

const orAcceptGaps = "or import only the other samples with --accept-gaps (API: accept_gaps=true)"

// Choice is what a node's own settings say about the default retention.
type Choice struct {
	Chosen bool // See Limits.Chosen.
	// Pending reports that the node awaits its first configuration, and that no flag sets a retention.
	Pending bool
}

// Limits returns the limits that are in effect, or that the first configuration brings by default.
func (m *Importer) Limits(choice Choice) Limits {
	settings, policy := m.fsm.Settings(), m.fsm.RetentionState().Hiding()
	age, size := m.cluster.Settings.RetentionLimits()
	if choice.Pending && !m.fsm.RetentionState().Times.Known() {
		age = DefaultRetention
	}
	return Limits{
		Local: age, InBucket: policy.Extend(settings.BucketRetention), OtherSeries: policy.DefaultRetention(),
		SizeBytes: size, Cutoff: m.fsm.Cutoff(), Bucket: settings.Bucket || m.uploadOld != nil, Chosen: choice.Chosen,
	}
}

// checkLimits refuses the gaps that the metadata of the blocks shows.
func (j *preparation) checkLimits(staged []stagedBlock) error {
	if j.opts.RefuseGaps == nil || j.isVerified() {
		return nil
	}
	var all []Meta
	for _, b := range staged {
		all = append(all, b.Meta)
	}
	raw, now := rawBlocks(all), time.Now()
	err := j.limits.checkDefault(raw, now, toleratedPause) // The newest blocks may be in another batch.
	if j.opts.Batch == nil {                               // Only the caller knows all blocks of a larger import.
		err = j.limits.Check(all, now)
	}
	switch {
	case err != nil:
		return fmt.Errorf("%w: %w", ErrRejected, err)
	case j.limits.SizeBytes == 0 && j.limits.cutsEarly(raw, now):
		return fmt.Errorf("the longer retention is not in effect yet, so the nodes still drop the samples before %s; retry, %s",
			timeutil.FormatMillis(j.limits.Cutoff), orAcceptGaps)
	}
	return nil
}

// checkOtherSeries refuses a block with old samples that no rule of the retention policy keeps, if
// they are left to the default retention.
func (j *preparation) checkOtherSeries(ctx context.Context, name string, p storage.Prepared) error {
	oldest := OldestUsual(time.Now())
	refusesGaps := j.opts.RefuseGaps != nil && !j.isVerified()
	if !refusesGaps || !j.limits.IsDefault() || j.limits.OtherSeries == 0 || p.MinTime >= oldest {
		return nil
	}
	policy := j.fsm.RetentionState().Hiding()
	n, err := blockfile.SamplesBefore(ctx, p.Dir(j.path(j.entry.ID)), func(ls labels.Labels) int64 {
		i := policy.Find(ls)
		if i < 0 || policy[i].IsDefault() {
			return oldest
		}
		return math.MinInt64
	})
	if err != nil || n == 0 {
		return err
	}
	return fmt.Errorf("%w: %w for the series that match no rule of its policy, which would drop samples of block %s; "+
		"add a rule or set --storage.tsdb.retention.time on all nodes, %s", ErrRejected, ErrDefaultRetention, name, orAcceptGaps)
}

// checkOrigin refuses a block that is interleaved with existing samples, if an earlier block of the
// same time has other external labels. Stored series lack those labels, so the samples of two
// unrelated servers would be mixed, or be left out as those of a second replica.
func (j *preparation) checkOrigin(b seenBlock) error {
	i := slices.IndexFunc(j.seen, func(x seenBlock) bool {
		return x.origin != b.origin && x.minTime < b.maxTime && b.minTime < x.maxTime
	})
	if i < 0 || j.opts.RefuseGaps == nil || j.opts.Dedup != DedupAuto {
		return nil
	}
	return fmt.Errorf("%w: blocks with the external labels %s and %s have the same series, which the cluster would store as one; "+
		"import only the blocks of one server or, if the servers are HA replicas, pass --dedup=always", ErrRejected, j.seen[i].origin, b.origin)
}

// CheckSizeLimit returns an error if the size limit has dropped or will drop samples of a finished
// import. That is not known in advance, because duplicates take no space.
func (r *Report) CheckSizeLimit() error {
	isDropped := func(b Block) bool { return b.MinTime < r.ExpectedCutoff }
	affected := r.Expired > 0 || slices.ContainsFunc(r.Blocks, isDropped)
	if r.ExpectedCutoff == 0 || !affected {
		return nil
	}
	return fmt.Errorf("the import is incomplete, so keep the old files: the size limit drops the samples before %s; "+
		"raise --storage.tsdb.retention.size and import again", timeutil.FormatMillis(r.ExpectedCutoff))
}
