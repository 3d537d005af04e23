// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
)

// These released types are aliases of internal ones, so the check of the Go API does not see their
// fields. This file stops compiling if a field is removed or changes its type.
var (
	releasedTask cluster.LeaderTask
	_            *string                      = &releasedTask.Name
	_            *time.Duration               = &releasedTask.Every
	_            *func(context.Context) error = &releasedTask.Do
	_            *bool                        = &releasedTask.OnReload

	releasedRemoval cluster.Removal
	_               *uint64   = &releasedRemoval.Index
	_               *[]string = &releasedRemoval.Voters
	_               *bool     = &releasedRemoval.Running
	_               *[]string = &releasedRemoval.Released

	releasedVote cluster.RetentionVote
	_            *bool              = &releasedVote.Responded
	_            *peers.Report      = &releasedVote.Report
	_            *bool              = &releasedVote.Known
	_            *cluster.Retention = &releasedVote.Retention
	_            *bool              = &releasedVote.Bucket
	_            *time.Duration     = &releasedVote.BucketRetention

	_ *time.Duration = &releasedVote.Retention.Time
	_ *int64         = &releasedVote.Retention.Size
	_ *float64       = &releasedVote.Retention.Percentage
	_ *string        = &releasedVote.Retention.Policy
	_ *time.Duration = &releasedVote.Retention.DefaultRule
	_ *time.Duration = &releasedVote.Retention.UndoWindow

	// Programs may also compare retentions.
	_ = map[cluster.Retention]bool{}
)
