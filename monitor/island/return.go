// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
)

// A node that was cut off has the only samples of its localhost targets, and most endpoints accept
// them only before the node's next live scrape. So an island marks its return in the log, and remote
// write waits for the merge there. The node's status would not do, because a scrape can overtake it.
//
// The wait delays all live samples, and the merge can take as long as the island's slowest scrape. So
// there is no mark if the cluster has continued all targets, because the endpoints then already have
// later samples.

const (
	// markTimeout limits how long the mark, and the check for it, each prolong island mode.
	markTimeout = 2 * time.Second
	// minStableTime is how long a node must have been back for its next return to be marked. All live
	// samples wait at a mark, so a flapping link gets only one.
	minStableTime = 2 * time.Minute
)

// markReturn commits a mark, unless no endpoint needs it. The node must still be in island mode, so
// that none of its scrapes precedes the mark.
func (i *Island) markReturn(e *episode) {
	isFlapping := e.entered.Sub(i.lastReturn) < minStableTime
	hasEndpoints := len(i.opts.FSM.SendPositions()) > 0
	if hasEndpoints && !isFlapping && i.mayBeAhead(e.store) {
		var mark kv.Changes
		kv.IslandReturns.Delete(&mark, i.opts.Cluster.Roster.ID())
		writer := fsm.KVWriter{Proposer: i.opts.Cluster.Requests, Timeout: markTimeout, Mode: entry.Mode{Urgent: true}}
		if err := writer.Put(i.ctx, kv.Unfenced, mark); err != nil {
			i.logger.Warn("Cannot ask remote write to wait for the island merge; endpoints may need an out-of-order window for its samples", "err", err)
			return
		}
	}
	i.lastReturn = time.Now()
}

// mayBeAhead reports whether s has a target that the cluster has not continued. It also returns true
// if it cannot tell in time, because a needless wait loses no samples.
func (i *Island) mayBeAhead(s *store) bool {
	ctx, cancel := context.WithTimeout(i.ctx, markTimeout)
	defer cancel()
	if err := i.catchUp(ctx); err != nil {
		return true
	}
	now := time.Now().UnixMilli()
	filter, err := i.newFilter(s, writers.FilterOptions{Mint: now, Maxt: now})
	if err != nil {
		return true
	}
	isAhead, err := filter.HasTargetAhead(ctx)
	err = errors.Join(err, filter.Close())
	return isAhead || err != nil
}

// AwaitReturn waits until a node has merged its samples, but only until recoveryTimeout after it has
// marked its return. It reports whether the node responds.
func (i *Island) AwaitReturn(ctx context.Context, node string, markedAt time.Time) (responds bool) {
	elapsed := max(time.Since(markedAt), 0) // The clock of an earlier leader may have been ahead.
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout-elapsed)
	defer cancel()
	for ; ; timeutil.Sleep(ctx, awaitInterval) {
		// A stale report may be from before island mode.
		others := func(m cluster.Member) bool { return m.ID != node || m.Stale }
		returned := slices.DeleteFunc(slices.Clone(i.opts.Cluster.Roster.Members()), others)
		responds = len(returned) > 0
		if ctx.Err() != nil || responds && haveMerged(returned) {
			return responds
		}
	}
}
