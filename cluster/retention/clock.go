// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

const (
	clockCheckInterval = time.Second
	// maxClockLead is how far node-assigned timestamps may be ahead of the leader's clock. Each of
	// the two clocks may be off by half of it.
	maxClockLead = 20 * time.Second
)

// checkClock is the leader task that lets all series continue after the nodes' clocks were ahead
// and have been corrected. Otherwise, new samples would be rejected until the clocks reach the
// stored timestamps again.
func (rc *controller) checkClock(ctx context.Context) error {
	safeUntil, _ := rc.cluster.Newest()
	now := safeUntil.Add(-peers.MaxAhead)
	ahead := time.UnixMilli(rc.fsm.MaxLocalTimestamp()).Sub(now)
	if ahead <= maxClockLead {
		return nil
	}
	rc.logger.Warn("Node clocks were ahead and have been corrected; series continue at the current time, and samples with later timestamps are kept",
		"by", ahead.Round(time.Second))
	_, err := rc.cluster.Requests.ProposeAsLeader(ctx, entry.EncodeClockBack(now.UnixMilli()))
	return err
}
