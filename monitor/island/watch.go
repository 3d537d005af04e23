// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/island/trigger"
	"github.com/deucaliondb/deucalion/monitor/scrape"
)

// watch observes the cluster, and enters and leaves island mode as package trigger decides.
func (i *Island) watch() {
	defer i.leave()
	start := time.Now()
	err := os.RemoveAll(i.dir() + durable.TmpSuffix)
	i.reportFailure(i.ctx, "Cannot remove a partly deleted local store of island mode", err)
	_, err = os.Stat(i.dir())
	leftoverStore := err == nil // The node was stopped before it could merge its samples.
	state := trigger.NewState(start, i.progress.Load().Period, leftoverStore)
	for timeutil.Sleep(i.ctx, timeutil.Until(state.Interval())) {
		now := time.Now() // Opening the store is not a wait for the cluster.
		if leftoverStore {
			i.mu.Lock()
			i.ensureStore()
			leftoverStore = false
			i.mu.Unlock()
		}
		view := i.observe(now)
		next, decision := trigger.Step(state, view)
		state = next
		i.act(state, view, decision)
	}
}

func (i *Island) observe(now time.Time) trigger.View {
	roster := i.opts.Cluster.Roster
	leader, _ := roster.Leader()
	return trigger.View{
		Node:            i.observeNode(now),
		ID:              roster.ID(),
		Leader:          leader,
		Voters:          roster.Voters(),
		Members:         i.observeMembers(),
		HasQuorum:       roster.HasQuorum(),
		ElectionTimeout: i.opts.Cluster.ElectionTimeout(),
	}
}

func (i *Island) observeNode(now time.Time) trigger.Node {
	err := i.opts.Cluster.Ready()
	return trigger.Node{
		Now:          now,
		After:        i.opts.After,
		LastContact:  i.opts.Cluster.Roster.LastLeaderContact(),
		DiskShortage: i.shortage(),
		Ready:        err == nil,
		Halted:       errors.Is(err, cluster.ErrStopped) || errors.Is(err, cluster.ErrFSMFailed),
		CannotScrape: scrape.MustStopScraping(err) || i.lacksTargets.Load(),
		Island:       i.observeEpisode(),
	}
}

func (i *Island) observeEpisode() trigger.Episode {
	e := i.active.Load()
	if e == nil {
		return trigger.Episode{}
	}
	return trigger.Episode{Since: e.entered, LowDisks: e.lowDisks.Load(), LacksCopies: !i.fetcher.Complete()}
}

func (i *Island) observeMembers() (members []trigger.Member) {
	for _, m := range i.opts.Cluster.Roster.Members() {
		status, _ := protocol.IslandAttr.Get(m).LastKnown()
		members = append(members, trigger.Member{ID: m.ID, Stale: m.Stale, IslandSince: status.Since, Covers: status.Covers})
	}
	return members
}

// act carries out a decision, and notes what the outage record needs.
func (i *Island) act(state trigger.State, view trigger.View, d trigger.Decision) {
	if view.DiskShortage {
		i.lastShortage.Store(time.Now().UnixMilli())
	}
	i.setPeriod(d.Period) // Before enter, because the ruler runs one term at a time.
	if d.Period.Ended || !view.HasQuorum {
		i.lastStall.Store(time.Now().UnixMilli())
	}
	e := i.active.Load()
	switch d.Action {
	case trigger.StayOut:
	case trigger.Enter:
		i.enter(state)
	case trigger.Stay:
		i.updateNotice(e, view.OnlyLacksSpace())
	case trigger.Yield:
		i.leave()
	case trigger.Return:
		i.markReturn(e)
		i.leave()
	}
}

// updateNotice follows a change between a disk shortage and a loss of quorum.
func (i *Island) updateNotice(e *episode, lowDisks bool) {
	before := e.lowDisks.Swap(lowDisks)
	if before != lowDisks {
		i.opts.Changed(e.notice())
	}
}

// progressPeriod is a trigger.Period with a context, which is canceled when the period ends.
type progressPeriod struct {
	trigger.Period
	ctx    context.Context
	cancel context.CancelFunc
}

func newProgress() *progressPeriod {
	ctx, cancel := context.WithCancel(context.Background())
	return &progressPeriod{trigger.Period{LastContact: time.Now()}, ctx, cancel}
}

// setPeriod publishes next in i.progress.
func (i *Island) setPeriod(next trigger.Period) {
	p := *i.progress.Load()
	if next.Ended {
		p.cancel()
	} else if p.Ended {
		p = *newProgress()
	}
	p.Period = next
	i.progress.Store(&p)
}

// mayHaveIslands reports whether other nodes may have become islands since the last progress.
func (i *Island) mayHaveIslands() bool {
	return i.progress.Load().MayHaveIslands(time.Now(), i.opts.After)
}
