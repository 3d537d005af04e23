// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"net/url"
	"time"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// clusterStatus is the part of /api/v1/cluster that a restore needs.
type clusterStatus struct {
	Nodes []nodeStatus `json:"nodes"`
}

type nodeStatus struct {
	PushedConfig *config.NodeStatus `json:"pushed_config"`
}

// restoreTarget is the cluster that a restore loads. It knows which samples that cluster retains,
// writes to it, and compares it with the staged blocks.
type restoreTarget struct {
	node   *node // Nil if a backup is only verified.
	report *restoreReport
	logger *slog.Logger

	state        *client.History // See refresh.
	bucketBlocks []bucket.Block  // The blocks that it queried in its bucket before the restore.
	absent       []string        // The nodes that have missed a comparison.

	// readRetention sets the following fields.
	localRetention time.Duration
	retentionUnset bool // See imports.Limits.IsDefault.
	sizeLimit      bool // See Result.SizeLimit.
	sizeBytes      int64
}

// readRetention reads the local retention limits of the target cluster.
func (t *restoreTarget) readRetention(ctx context.Context) error {
	// A restored configuration may have chosen the retention since t.state was read.
	state, err := t.node.readState(ctx, client.Partition{})
	if err != nil {
		return err
	}
	var limits imports.Limits
	err = t.node.Do(ctx, func() (err error) {
		limits, err = client.ReadLimits(ctx, t.node.api, state)
		return err
	})
	t.localRetention, t.retentionUnset, t.sizeLimit = limits.Local, limits.IsDefault(), limits.SizeBytes > 0
	t.sizeBytes = limits.SizeBytes
	t.report.plan.Retention, t.report.plan.Bucket = t.longestRetention(), t.hasBucket()
	return err
}

// longestRetention returns how long the nodes or the bucket keep samples, or 0 for no time limit.
func (t *restoreTarget) longestRetention() time.Duration {
	if !t.hasBucket() {
		return t.localRetention
	}
	inBucket := t.state.Retention.BucketRetention
	if inBucket > 0 {
		return max(inBucket, t.localRetention)
	}
	return inBucket
}

// readState reads the state of the target cluster at the start of a restore.
func (t *restoreTarget) readState(ctx context.Context) (err error) {
	t.state, err = t.node.readHistory(ctx, url.Values{"partitions": {"false"}})
	return err
}

// refresh updates the state of the target cluster, whose cutoffs advance during a restore. It keeps
// the description of long-term storage, which is large and only needed for the plan.
func (t *restoreTarget) refresh(ctx context.Context) error {
	h, err := t.node.readState(ctx, client.Partition{})
	if err != nil {
		return err
	}
	if h.ClusterID != t.state.ClusterID {
		return errOtherCluster(h.ClusterID, t.state.ClusterID)
	}
	h.LongTerm = t.state.LongTerm
	// The result must name every sample that an earlier comparison has ignored.
	if !h.RetentionPolicy.Covers(t.state.RetentionPolicy) {
		t.report.unconfirmed = append(t.report.unconfirmed, errors.New("the retention policy changed during the restore; restore again"))
	}
	t.state = h
	return nil
}

// decodeCatalog sets t.bucketBlocks from t.state.
func (t *restoreTarget) decodeCatalog() (err error) {
	if t.state.LongTerm != nil {
		t.bucketBlocks, err = bucket.DecodeBlocks(t.state.LongTerm.Blocks)
	}
	return err
}

func (t *restoreTarget) hasBucket() bool { return t.state.Retention.Bucket }

// localCutoff returns the timestamp before which the target's nodes drop samples at this moment.
func (t *restoreTarget) localCutoff() int64 {
	// Without a size limit, a higher replicated cutoff is about to be lowered, and excludes nothing.
	if t.sizeLimit {
		return max(cutoffFor(t.localRetention), t.state.Retention.Cutoff)
	}
	return cutoffFor(t.localRetention)
}

// cutoff returns the timestamp before which neither the target's nodes nor its bucket keep samples.
func (t *restoreTarget) cutoff() int64 {
	if t.hasBucket() {
		return min(t.localCutoff(), cutoffFor(t.state.Retention.BucketRetention))
	}
	return t.localCutoff()
}

// comparedFrom returns the time from which no sample expires during a comparison.
func (t *restoreTarget) comparedFrom() int64 {
	return t.cutoff() + min(expiryMargin, t.report.plan.Retention/10).Milliseconds()
}

// mayBeInBucket reports whether samples from the time mint on may have left the nodes for the bucket.
func (t *restoreTarget) mayBeInBucket(mint int64) bool {
	return t.hasBucket() && mint < t.localCutoff()
}

func cutoffFor(retention time.Duration) int64 {
	if retention == 0 {
		return math.MinInt64
	}
	return time.Now().Add(-retention).UnixMilli()
}

// policy returns the target's policy at this moment. The replicated cutoffs lag behind,
// especially in a new cluster.
func (t *restoreTarget) policy() expiry.Policy {
	return t.state.RetentionPolicy.At(time.Now().UnixMilli())
}

// Remedy says how to make the target cluster keep the samples that its retention excludes.
func (p Plan) Remedy() string {
	flag := "--storage.tsdb.retention.time (or .size, or storage.tsdb.retention if the configuration sets it)"
	if p.Bucket {
		flag = "--objstore.retention"
	}
	return "raise " + flag + " or, if the source cluster had a retention policy, set the same --storage.retention.policy-file, and restore again"
}
