// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/alecthomas/units"
	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/cluster/imports"
)

const retentionTimeFlag = "storage.tsdb.retention.time"

// ReadLimits returns the retention limits of the cluster that h describes. h alone lacks the retention
// time in a new cluster, whose leader has not recorded it yet.
func ReadLimits(ctx context.Context, base Endpoint, h *History) (imports.Limits, error) {
	l := imports.Limits{
		InBucket: h.Retention.BucketRetention, Policy: h.RetentionPolicy,
		Cutoff: h.Retention.Cutoff, Bucket: h.Retention.Bucket, Chosen: h.RetentionChosen,
	}
	info, err := Get[struct {
		Retention string `json:"storageRetention"` // Such as "15d", "10GiB" or "15d or 10GiB".
	}](ctx, base, "api/v1/status/runtimeinfo", nil)
	if err != nil {
		return l, err
	}
	age, size, hasBoth := strings.Cut(info.Retention, " or ")
	if !hasBoth {
		size = age
	}
	// The runtime info shows one node's configuration. If any node differs, the cluster status has
	// the majority's value.
	status, err := Get[struct {
		Nodes []struct {
			Differences []struct {
				Setting  string `json:"setting"`
				InEffect string `json:"in_effect"`
			} `json:"settings_differences"`
		} `json:"nodes"`
	}](ctx, base, "api/v1/cluster", nil)
	if err != nil {
		return l, err
	}
	for _, n := range status.Nodes {
		for _, d := range n.Differences {
			if d.Setting == retentionTimeFlag {
				age = d.InEffect
			}
		}
	}
	local, _ := model.ParseDuration(age) // Parsing fails if there is no such limit.
	bytes, _ := units.ParseBase2Bytes(size)
	l.Local, l.SizeBytes = time.Duration(local), cmp.Or(h.Retention.SizeBytes, int64(bytes))
	if h.RetentionPending {
		l.Local = imports.DefaultRetention
	}
	return l, nil
}
