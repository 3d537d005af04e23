// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package replication

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/logging"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// flushWait is how long an external write waits for a flush before it is rejected. Most flushes
	// are shorter, and a rejection wastes the work that was done for the request.
	flushWait = 2 * time.Second
	// backpressurePoll is how often a waiting write checks whether it may continue.
	backpressurePoll = 20 * time.Millisecond
)

// Values of the label "reason" of metrics.throttled.
const (
	throttledLeader   = "leader_flush"
	throttledMajority = "majority_flush"
	throttledQueue    = "apply_queue"
)

// backpressure keeps samples out of the leader's log while the cluster cannot apply them.
//
// External writes are held back first, because their senders buffer and retry, whereas a lost
// scrape or rule evaluation cannot be repeated. A minority of followers is never waited for. Such a
// follower stalls on its own and lags.
type backpressure struct {
	raft      *raftnode.Raft
	logger    *slog.Logger
	throttled *prometheus.CounterVec

	flushBehind    func() bool // See storage.Store.FlushBehind.
	majorityBehind atomic.Bool // Whether the same is true on a majority of the voters.
	limiter        logging.Limiter
}

// admit waits until the entry may be proposed. It returns ErrOverloaded if that takes too long.
func (b *backpressure) admit(ctx context.Context, data []byte) error {
	if entry.KindOf(data) != entry.KindAppend {
		return nil
	}
	external := entry.IsExternalAppend(data)
	reason, _ := b.check(external)
	if reason == "" {
		return nil
	}
	timeout := raftnode.DefaultTimeout
	if external {
		timeout = flushWait
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		timeutil.Sleep(ctx, backpressurePoll)
		reason, text := b.check(external)
		switch {
		case reason == "":
			return nil
		case !b.raft.IsLeader():
			return raftnode.ErrNotLeader
		case ctx.Err() != nil:
			b.throttled.WithLabelValues(reason).Inc()
			if b.limiter.Allow(reason) {
				b.logger.Warn("Rejecting writes until memory is freed; check the disk, or add memory", "reason", text)
			}
			return fmt.Errorf("%w: %s; retry later", raftnode.ErrOverloaded, text)
		}
	}
}

// check returns why an append must wait, as a label value and as a text, or "" if it need not.
func (b *backpressure) check(external bool) (reason, text string) {
	switch {
	case external && b.flushBehind():
		return throttledLeader, "samples are arriving faster than the leader can flush them to disk"
	case external && b.majorityBehind.Load():
		return throttledMajority, "samples are arriving faster than a majority of the nodes can flush them to disk"
	case b.raft.ApplyQueueFull():
		return throttledQueue, "the leader is behind in applying its log"
	}
	return "", ""
}
