// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/lifecycle/expiry"
)

// defaultRetention is the retention time of a server on which none is configured.
const defaultRetention = 15 * 24 * time.Hour

// clusterStatus is the part of /api/v1/cluster that a restore needs.
type clusterStatus struct {
	Nodes []struct {
		Differences []struct {
			Setting  string `json:"setting"`
			InEffect string `json:"in_effect"`
		} `json:"settings_differences"`
	} `json:"nodes"`
}

// readRetention reads the local retention limits of the target cluster.
func (r *restorer) readRetention(ctx context.Context) error {
	info, err := get[struct {
		Retention string `json:"storageRetention"`
	}](ctx, r.node, "api/v1/status/runtimeinfo", nil)
	if err != nil {
		return err
	}
	// The runtime info shows one node's configuration. If any node differs, the cluster status has
	// the majority's value.
	status, err := get[clusterStatus](ctx, r.node, "api/v1/cluster", nil)
	if err != nil {
		return err
	}
	r.result.SizeLimit = strings.HasSuffix(info.Retention, "B")
	for _, n := range status.Nodes {
		for _, d := range n.Differences {
			if d.Setting == "storage.tsdb.retention.time" {
				info.Retention = d.InEffect
			}
		}
	}
	var first string
	_, _ = fmt.Sscan(info.Retention, &first) // The format is "15d or 10GiB".
	age, _ := model.ParseDuration(first)     // Parsing fails if there is no time limit.
	r.localRetention, r.plan.Retention = time.Duration(age), time.Duration(age)
	if r.plan.Bucket = r.hasBucket(); r.plan.Bucket {
		if r.plan.Retention = r.target.Retention.BucketRetention; r.plan.Retention > 0 {
			r.plan.Retention = max(r.plan.Retention, r.localRetention)
		}
	}
	if r.plan.Bucket || r.result.SizeLimit || r.localRetention != defaultRetention {
		return nil
	}
	flags, err := get[map[string]string](ctx, r.node, "api/v1/status/flags", nil)
	if err != nil {
		return err
	}
	chosen, _ := model.ParseDuration((*flags)["storage.tsdb.retention.time"]) // 0 if it is unset.
	r.retentionUnset = time.Duration(chosen) != defaultRetention
	return nil
}

// refresh reads the state of the target cluster, whose cutoffs advance during a restore.
func (r *restorer) refresh(ctx context.Context) error {
	h, err := get[client.History](ctx, r.node, partitionsPath, nil)
	if err != nil {
		return err
	}
	// The result must name every sample that an earlier comparison has ignored.
	if r.target != nil && !h.RetentionPolicy.Covers(r.target.RetentionPolicy) {
		r.unconfirmed = append(r.unconfirmed, errors.New("the retention policy changed during the restore; restore again"))
	}
	r.target = h
	return nil
}

func (r *restorer) hasBucket() bool { return r.target.Retention != nil && r.target.Retention.Bucket }

// localCutoff returns the timestamp before which the target's nodes drop samples at this moment.
func (r *restorer) localCutoff() int64 {
	// Without a size limit, a higher replicated cutoff is about to be lowered, and excludes nothing.
	if r.result.SizeLimit && r.target.Retention != nil {
		return max(cutoffFor(r.localRetention), r.target.Retention.Cutoff)
	}
	return cutoffFor(r.localRetention)
}

// cutoff returns the timestamp before which neither the target's nodes nor its bucket keep samples.
func (r *restorer) cutoff() int64 {
	if r.hasBucket() {
		return min(r.localCutoff(), cutoffFor(r.target.Retention.BucketRetention))
	}
	return r.localCutoff()
}

func cutoffFor(retention time.Duration) int64 {
	if retention == 0 {
		return math.MinInt64
	}
	return time.Now().Add(-retention).UnixMilli()
}

// targetPolicy returns the target's policy at this moment. The replicated cutoffs lag behind,
// especially in a new cluster.
func (r *restorer) targetPolicy() expiry.Policy {
	return r.target.RetentionPolicy.At(time.Now().UnixMilli())
}

// Remedy says how to make the target cluster keep the samples that its retention excludes.
func (p Plan) Remedy() string {
	flag := "--storage.tsdb.retention.time (or .size)"
	if p.Bucket {
		flag = "--objstore.retention"
	}
	return "raise " + flag + " or, if the source cluster had a retention policy, set the same --storage.retention.policy-file, and restore again"
}
