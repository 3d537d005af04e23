// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/util/tick"
	"github.com/deucaliondb/deucalion/monitor/ruler"
)

// upLookback is how long a target counts as up or down after its last scrape.
const upLookback = 2 * time.Minute

// watchCover prepares for the failure of an island that covers for other nodes. The island counts
// its failed targets, and the other nodes copy its rule state, because it may crash.
func (i *Island) watchCover() {
	every, _ := i.opts.heartbeatTiming()
	for ctx := i.ctx; ctx.Err() == nil; cluster.Sleep(ctx, tick.Until(every)) {
		switch e := i.active.Load(); {
		case e != nil:
			err := i.countFailedTargets(ctx, e.since)
			i.reportFailure(ctx, "Cannot count the failed targets in island mode, will retry", err)
		case time.Since(i.opts.Cluster.LastLeaderContact()) < every:
			i.peerState.Store(nil)
		default:
			state, err := i.fetchRuleState(ctx, nil, peersWhere(i.opts.Cluster.Members(), nodeStatus.isIsland))
			i.reportFailure(ctx, "Cannot copy the rule state of an island, will retry", err)
			if len(state) > 0 {
				i.peerState.Store(&state)
			}
		}
	}
}

// inheritRuleState adds the alerts of earlier islands to s, so that they do not start over.
func (i *Island) inheritRuleState(s *store) {
	if inherited := i.peerState.Swap(nil); inherited != nil {
		merged, err := ruler.MergeStates(i.ruleState(), *inherited)
		i.reportFailure(i.ctx, "Cannot merge the rule state of an island; some alerts may start over", err)
		s.put(merged)
	}
}

// countFailedTargets updates i.failedTargets for the outage that began at since.
func (i *Island) countFailedTargets(ctx context.Context, since time.Time) error {
	// Every island reports the localhost targets of the other machines as down.
	var others []string
	machines, _ := i.opts.Cluster.Machines()
	for node, machine := range machines {
		if machine != machines[i.opts.Cluster.ID()] {
			others = append(others, node) // In labels, a machine is named after one of its nodes.
		}
	}
	upBefore, downBefore, err := countTargets(ctx, i.opts.FSM, since, others)
	if err != nil {
		return err
	}
	up, down, err := countTargets(ctx, i.Source(), time.Now(), others)
	if err != nil {
		return err
	}
	// A target that this node has not discovered is neither up nor down.
	i.failedTargets.Store(max(0, down-downBefore, upBefore-up))
	return nil
}

// countTargets returns the numbers of targets that were up and down at the given time, except
// those on the ignored machines.
func countTargets(ctx context.Context, source storage.Queryable, at time.Time, ignored []string) (up, down int64, _ error) {
	q, err := source.Querier(at.Add(-upLookback).UnixMilli(), at.UnixMilli())
	if err != nil {
		return 0, 0, err
	}
	defer q.Close()
	set := q.Select(ctx, false, nil, labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, "up"))
	var it chunkenc.Iterator
	for set.Next() {
		if slices.ContainsFunc(ignored, func(machine string) bool { return isOnMachine(set.At().Labels(), machine) }) {
			continue
		}
		last := -1.0
		for it = set.At().Iterator(it); it.Next() == chunkenc.ValFloat; {
			_, last = it.At()
		}
		switch last {
		case 1:
			up++
		case 0:
			down++
		}
	}
	return up, down, set.Err()
}

// isOnMachine reports whether a target's labels name the machine, as those of a localhost target do.
func isOnMachine(ls labels.Labels, machine string) bool {
	return ls.Get("deucalion_node") == machine || strings.HasPrefix(ls.Get(model.InstanceLabel)+":", machine+":")
}
