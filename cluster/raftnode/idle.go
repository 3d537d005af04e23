// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// Waking up dominates the CPU time of an idle node. While all members respond and none has changed,
// a node therefore checks less often, and only at whole seconds, when it also exchanges reports.
const (
	// SettleTime is how long after a change the checks keep their full rate.
	SettleTime = 10 * time.Second
	// CheckInterval is how often a node checks its own health and whether its report has changed.
	CheckInterval        = 500 * time.Millisecond
	SettledCheckInterval = time.Second
	// ReviewInterval is how often it repeats the work that follows from the members' settings. It is
	// short because that work only reads cached reports.
	ReviewInterval        = time.Second
	settledReviewInterval = 30 * time.Second
)

// UntilCheck returns the time until the next health check.
func UntilCheck(members *peers.Table) time.Duration {
	if members.Settled(SettleTime) {
		return timeutil.Until(SettledCheckInterval)
	}
	return timeutil.Until(CheckInterval)
}

// ReviewTimer returns two channels. The members' settings should be reviewed when either is ready.
func ReviewTimer(members *peers.Table) (due <-chan time.Time, changed <-chan struct{}) {
	changed = members.Changed()
	if members.Settled(SettleTime) {
		return timeutil.Next(settledReviewInterval), changed
	}
	return timeutil.Next(ReviewInterval), nil
}

// AwaitReview waits for ReviewTimer. It returns false if ctx is done.
func AwaitReview(ctx context.Context, members *peers.Table) bool {
	due, changed := ReviewTimer(members)
	select {
	case <-ctx.Done():
	case <-due:
	case <-changed:
	}
	return ctx.Err() == nil
}
