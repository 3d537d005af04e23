// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/internal/util/tick"
)

// Waking up dominates the CPU time of an idle node. While all members respond and none has changed,
// a node therefore checks less often, and only at whole seconds, when it also exchanges reports.
const (
	// settleTime is how long after a change the checks keep their full rate.
	settleTime = 10 * time.Second
	// checkInterval is how often a node checks its own health and whether its report has changed.
	checkInterval        = 500 * time.Millisecond
	settledCheckInterval = time.Second
	// reviewInterval is how often it repeats the work that follows from the members' settings. It is
	// short because that work only reads cached reports.
	reviewInterval        = time.Second
	settledReviewInterval = 30 * time.Second
)

// untilCheck returns the time until the next health check.
func untilCheck(members *peers.Table) time.Duration {
	if members.Settled(settleTime) {
		return tick.Until(settledCheckInterval)
	}
	return tick.Until(checkInterval)
}

// reviewTimer returns two channels. The members' settings should be reviewed when either is ready.
func reviewTimer(members *peers.Table) (due <-chan time.Time, changed <-chan struct{}) {
	changed = members.Changed()
	if members.Settled(settleTime) {
		return tick.Next(settledReviewInterval), changed
	}
	return tick.Next(reviewInterval), nil
}

// awaitReview waits for reviewTimer. It returns false if ctx is done.
func awaitReview(ctx context.Context, members *peers.Table) bool {
	due, changed := reviewTimer(members)
	select {
	case <-ctx.Done():
	case <-due:
	case <-changed:
	}
	return ctx.Err() == nil
}
