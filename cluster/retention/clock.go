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
	clockEvery = time.Second
	// aheadMost is how far what a node has stamped may be ahead of the leader's clock: both may be wrong by half of that.
	aheadMost = 20 * time.Second
)

// clock lets all series go on when the clocks of the nodes were ahead and have been set right. Else nothing would be taken until they are there again.
func (k *keeper) clock(ctx context.Context) error {
	sure, _ := k.cluster.Newest()
	now := sure.Add(-peers.MaxAhead)
	ahead := time.UnixMilli(k.fsm.StampedTo()).Sub(now)
	if ahead <= aheadMost || k.fsm.Settings().MinVersion < entry.KindClockBack.Level() {
		return nil
	}
	k.logger.Warn("The clocks of the nodes were ahead. Series go on at the present time; what was stored with later times stays", "by", ahead.Round(time.Second))
	_, err := k.cluster.ProposeHere(ctx, entry.EncodeClockBack(now.UnixMilli()))
	return err
}
