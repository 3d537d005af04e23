// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package consistency

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// A catch-up combines a node's own blocks with those of the leader, and verifies neither the kept
// blocks nor the reasoning by which it has chosen them. The node therefore compares the result with
// the other members. It serves queries meanwhile, but uploads nothing.
//
// It also still sends snapshots until it is known to differ, because the recipient may be needed for
// the quorum that commits the check. The recipient then checks the same time range.

const (
	readyPollInterval = time.Second
	// The pause after an inconclusive check doubles between these bounds.
	minCatchUpRetry = 5 * time.Second
	maxCatchUpRetry = 15 * time.Minute
)

// checkCatchUps checks the result of each catch-up, until ctx is done or the result is wrong.
func (c *Comparer) checkCatchUps(ctx context.Context) {
	retry := minCatchUpRetry
	for ctx.Err() == nil && c.FSM.Err() == nil {
		restored := c.FSM.Changed(findingsKey.Name()) // A restore closes the channel of any key.
		unchecked, ok := c.FSM.Unchecked()
		if !ok {
			select {
			case <-ctx.Done():
			case <-restored:
			}
			continue
		}
		// The others would hash long before a node that is still behind.
		if !c.Cluster.HasCaughtUp() || c.Cluster.Ready() != nil {
			timeutil.Sleep(ctx, readyPollInterval)
			continue
		}
		err := c.checkNewest(ctx, unchecked)
		if err == nil || ctx.Err() != nil {
			retry = minCatchUpRetry
			continue
		}
		c.Logger.Warn("The consistency check after a catch-up is inconclusive; will retry, and this node uploads no samples until it passes",
			"in", retry, "err", err)
		timeutil.Sleep(ctx, retry)
		retry = min(2*retry, maxCatchUpRetry)
	}
}

// checkNewest compares as much of the end of the unchecked range as one scheduled check would. It
// returns an error if that proves this node neither right nor wrong.
func (c *Comparer) checkNewest(ctx context.Context, unchecked entry.TimeRange) error {
	if len(c.Cluster.Roster.Servers()) == 1 { // As after a forced recovery. There is nobody to compare with.
		c.FSM.SetChecked(unchecked, unchecked.Mint)
		return nil
	}
	s := selection{data: c.localData()}
	from, _ := s.fill(rangeSet{unchecked})
	r, err := c.digest(ctx, s.ranges, afterCatchUp)
	if err != nil {
		return err
	}
	leader, _ := c.Cluster.Roster.Leader()
	differs, err := judge(r, c.Cluster.ID(), leader)
	switch {
	case err != nil:
		return err
	case differs:
		c.FSM.Differs(r.Index)
	default:
		c.FSM.SetChecked(unchecked, from)
	}
	return nil
}

// judge reports whether the node self must be repaired. That needs a majority of all members that
// agrees on other data, and a leader from which that data can be fetched. The node is right if it has
// been compared with another member, and none differs. Anything else is an error.
func judge(r *protocol.DigestReport, self, leader string) (differs bool, _ error) {
	hashed := slices.DeleteFunc(slices.Clone(r.Nodes), func(d protocol.DigestNode) bool { return hashOf(d, -1) == "" })
	i := slices.IndexFunc(hashed, func(d protocol.DigestNode) bool { return d.ID == self })
	switch {
	case i < 0:
		return false, errors.New("this node has not hashed its data")
	case len(hashed) < 2:
		return false, errors.New("no other member has hashed its data")
	case r.Result != Mismatch:
		return false, nil
	}
	leaderDiffers := leader != self && slices.Contains(r.Differing, leader)
	if !leaderDiffers && isOutvoted(r, hashed[i]) {
		return true, nil
	}
	return false, fmt.Errorf("members %v differ", r.Differing)
}

// isOutvoted reports whether a majority of all members agrees on another hash than d's for any part.
func isOutvoted(r *protocol.DigestReport, d protocol.DigestNode) bool {
	for part := -1; part < len(r.Ranges); part++ {
		votes := map[string]int{}
		for _, other := range r.Nodes {
			votes[hashOf(other, part)]++
		}
		for hash, count := range votes {
			if hash != "" && hash != hashOf(d, part) && 2*count > len(r.Nodes) {
				return true
			}
		}
	}
	return false
}
