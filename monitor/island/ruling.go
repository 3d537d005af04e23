// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
	"github.com/deucaliondb/deucalion/monitor/island/trigger"
	"github.com/deucaliondb/deucalion/monitor/rules"
)

const (
	// maxSampleAge is how old the stored samples of a new island may be for its rules to continue at
	// once. Scrapes wait for island mode for a minute, and heartbeats record their time only roughly.
	maxSampleAge = time.Minute + outageMargin
	// maxQueueWait limits how long the rules of a new island wait for its queued scrapes.
	maxQueueWait = 5 * time.Second
	// lateEvaluationTime is how long a new island keeps its writers.Arrivals. They may use the memory
	// limit divided by arrivalsDivisor.
	lateEvaluationTime, arrivalsDivisor = time.Minute, 64
)

// awaitQueuedScrapes returns when the scrapes that have waited for a quorum are in the local store.
func (e *episode) awaitQueuedScrapes(ctx context.Context) {
	if e.current {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, maxQueueWait)
	defer cancel()
	// storeUncommitted notices island mode within one interval.
	timeutil.Sleep(ctx, 2*trigger.CheckInterval)
	e.awaitScrapes(ctx)
}

// recordArrivals prepares for the late evaluations of a new island. newest is the newest timestamp in
// the store. A scrape may only be repeating the samples up to that time.
func (e *episode) recordArrivals(ctx context.Context, newest int64) {
	rulesStart := time.Now().Add(maxQueueWait).UnixMilli()
	e.arrivals.Reset(writers.Range{From: newest + 1, To: rulesStart}, memory.Limit()/arrivalsDivisor)
	e.running.Go(func() {
		timeutil.Sleep(ctx, lateEvaluationTime)
		e.arrivals.Reset(writers.Range{}, 0)
	})
}

// RulerView is the ruler's view of the cluster and of the replicated state. In island mode, the
// node appears to be the leader, and its changes to the state stay local.
type RulerView struct {
	island *Island
	await  func(term context.Context)
}

// RulerView returns the view for a ruler, which must be created before Start. A leader does not
// evaluate rules until await has returned.
func (i *Island) RulerView(await func(term context.Context)) RulerView { return RulerView{i, await} }

// WhileRuling runs fn while this node is in island mode, or leads a cluster that commits. After an
// outage, the leader first restores the rule state. Otherwise the island's alerts would start over.
func (r RulerView) WhileRuling(fn func(context.Context, rules.TermOptions)) {
	i := r.island
	i.leaderTasks = append(i.leaderTasks, func(ctx context.Context, term uint64) {
		r.await(ctx)
		if ctx.Err() == nil {
			fn(ctx, rules.TermOptions{Number: term})
		}
	})
	i.tasks = append(i.tasks, fn)
}

// ConfirmLeader returns nil if this node is in island mode, or if a quorum confirms after the start
// of the call that it is the leader. A leader that was paused must first merge the islands' state.
func (r RulerView) ConfirmLeader(ctx context.Context) error {
	ruling := r.island.observeNode(time.Now()).Ruling()
	if ruling == trigger.RulesAsIsland {
		return nil
	}
	if ruling == trigger.RulesLackSamples {
		return errors.New("the cluster stores no samples because its disks are low")
	}
	err := r.island.opts.Cluster.Requests.ConfirmLeader(ctx)
	if err == nil && r.island.mayHaveIslands() {
		return errors.New("the cluster has not recovered from a quorum loss yet")
	}
	return err
}

// MergePending reports whether a live node has samples of island mode that are not merged yet.
func (r RulerView) MergePending() bool {
	return len(peersWhere(r.island.opts.Cluster.Roster.Members(), func(s protocol.IslandStatus) bool { return s.Store })) > 0
}

// MayHaveLeader reports whether the voters that an island cannot account for may have formed a quorum.
func (r RulerView) MayHaveLeader() bool {
	c := r.island.opts.Cluster
	voters, members, silent := c.Roster.Voters(), c.Roster.Members(), 0
	for _, id := range voters {
		isLive := slices.ContainsFunc(members, func(m cluster.Member) bool { return m.ID == id })
		if !isLive && !c.Roster.Exited(id) {
			silent++
		}
	}
	return silent > len(voters)/2
}

// Value returns the value of key, or nil if it does not exist. In island mode it includes local
// changes.
func (r RulerView) Value(key string) []byte {
	if e := r.island.active.Load(); e != nil {
		if v, ok := e.value(key); ok {
			return v
		}
	}
	return r.island.opts.FSM.Value(key)
}

// Values returns the values of all keys with the given prefix. In island mode it includes local
// changes.
func (r RulerView) Values(prefix string) map[string][]byte {
	values := r.island.opts.FSM.Values(prefix)
	if e := r.island.active.Load(); e != nil {
		e.overlay(values, prefix)
	}
	return values
}

// Owned returns the series of owner whose newest sample is older than before. In island mode it
// includes local changes.
func (r RulerView) Owned(owner string, before int64) (series []labels.Labels) {
	e := r.island.active.Load()
	if e == nil {
		return r.island.opts.FSM.Owned(owner, before)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, x := range e.ownedLocked(r.island.opts.FSM, owner) {
		if x.T < before {
			series = append(series, x.labels)
		}
	}
	return series
}
