// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// stuckTransferTimeout is how long Raft may return "leadership transfer in progress" before the
// process must be restarted, in addition to the four election timeouts that a transfer can take.
const stuckTransferTimeout = 10 * time.Second

// transferWatchdog works around hashicorp/raft#696. After an interrupted leadership transfer, a
// leader may reject every entry with "transfer in progress" forever, while its heartbeats keep the
// other nodes from electing a new leader.
//
// It costs one empty command after each election and each failed transfer. TestTransferWatchdog
// covers it. It can be removed when the upstream issue is fixed.
type transferWatchdog struct {
	timeouts Timeouts
	fatal    func(error)
	since    time.Time // When Raft began to report a transfer in progress, or zero.
}

// observe takes the result of an attempt to apply an entry. It calls fatal if Raft has reported a
// transfer in progress for too long.
func (w *transferWatchdog) observe(err error) {
	switch {
	case !errors.Is(err, raft.ErrLeadershipTransferInProgress):
		w.since = time.Time{}
	case w.since.IsZero():
		w.since = time.Now()
	case time.Since(w.since) > stuckTransferTimeout+4*w.timeouts.Election():
		w.fatal(fmt.Errorf("leadership transfer is stuck (raft#696): %w", err))
	}
}

// WatchFailedTransfer probes Raft with empty commands until a failed transfer has ended. If the
// node steps down and is elected again, commitTermEntry runs the watchdog instead.
func (l *Leadership) WatchFailedTransfer(ctx context.Context) {
	watchdog := transferWatchdog{timeouts: l.timeouts, fatal: l.life.Fatal}
	for ctx.Err() == nil && l.raft.IsLeader() {
		err := l.raft.Await(ctx, l.raft.Get().Apply(entry.EncodeNoop(), time.Second))
		watchdog.observe(err)
		if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			return
		}
		timeutil.Sleep(ctx, MaxBackoff)
	}
}
