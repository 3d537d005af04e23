// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/monitor/scrape/assign"
)

// This file gathers the inputs of package assign.

// observeNode returns the input of assign.Step. lostJob is that of the current assign.State.
func (s *Scraper) observeNode(lostJob bool) assign.View {
	peers := s.comparer.latest()
	declined := s.declined.Load()
	othersMayReach := declined.suspected > 0 && !peers.allDecline(declined.keys)
	v := assign.View{
		Missing:      peers.missing,
		Declined:     assign.KeySets{},
		LacksTargets: peers.lacking > 0 || othersMayReach,
		Spreads:      s.mode != ShardLeader,
		Idle:         s.inventory.Load().scraped == 0,
	}
	v.IsIsland, v.Covered = s.cluster.Island.IslandRole()
	v.LostJob = v.IsIsland && s.hasLostJob(lostJob) // It may query the storage, so the rest comes later.

	v.Cluster = s.observeCluster(s.cluster.Roster)
	v.Voters = s.agreement.View().Voters
	for _, id := range v.Voters {
		if s.cluster.Roster.Exited(id) {
			v.Exited = append(v.Exited, id)
		}
	}
	machines, many := s.cluster.Roster.Machines()
	if many {
		v.Machines = assign.MachinesOf(machines)
	}
	maps.Copy(v.Declined, peers.declined)
	v.Declined[v.Self] = declined.keys
	v.Readiness = readinessOf(s.cluster.Ready())
	v.Stopping = s.stopping.Load()
	v.CommitsFail = s.commits.failing(v.Now)
	return v
}

func (s *Scraper) observeCluster(roster Roster) assign.Cluster {
	c := assign.Cluster{Now: time.Now(), Self: roster.ID(), Progress: roster.LastLeaderContact()}
	c.Leader, _ = roster.Leader()
	c.CommitsWait = s.commits.stalled(c.Now, commitStallDelay/2)
	for _, m := range roster.Members() {
		c.Live = append(c.Live, reportOf(m))
	}
	return c
}

func reportOf(m cluster.Member) assign.Report {
	set, _ := protocol.ScrapeMembersAttr.Get(m).LastKnown()
	state, hasState := protocol.ScrapeStateAttr.Get(m).LastKnown()
	return assign.Report{
		ID:           m.ID,
		Stale:        m.Stale,
		Relayed:      m.Relay != "",
		Unreachable:  m.Unreachable,
		Offers:       protocol.ScrapingAttr.Get(m).Reported(),
		LocalOnly:    protocol.LocalScrapingAttr.Get(m).Reported(),
		Set:          assign.Set(set),
		HasState:     hasState,
		CannotCommit: state.CannotCommit,
		Backlogged:   state.Backlogged,
		Overloaded:   state.Overloaded,
		Isolated:     state.Isolated,
		Spreads:      state.Spreads,
	}
}

// readinessOf classifies a result of Cluster.Ready. The order matters, because cluster.ErrDraining
// wraps cluster.ErrStopped, and the state machine may have failed for lack of disk space.
func readinessOf(err error) assign.Readiness {
	switch {
	case err == nil:
		return assign.Ready
	case errors.Is(err, cluster.ErrDiskFull):
		return assign.DiskFull
	case errors.Is(err, cluster.ErrClockOff):
		return assign.ClockOff
	case errors.Is(err, cluster.ErrDraining):
		return assign.Draining
	case errors.Is(err, cluster.ErrStopped), errors.Is(err, cluster.ErrFSMFailed):
		return assign.Stopped
	case errors.Is(err, cluster.ErrLagging):
		return assign.Lagging
	}
	return assign.Unready
}

// MustStopScraping reports whether a node that is not ready because of err must give up its
// targets. A node with a wrong clock or a low disk keeps its local targets, and so does a draining
// node until Stop.
func MustStopScraping(err error) bool { return readinessOf(err).MustStop() }

// overloadMemory is how long a node counts as overloaded after it has last lacked CPU time.
const overloadMemory = 15 * time.Second

// isOverloaded reports whether this node is short of CPU time. The end of a pause does not count,
// because the pause may have had any cause.
func (s *Scraper) isOverloaded() bool {
	own := s.standing.get()
	hasLagged := time.Since(own.lastLag) < overloadMemory && own.lastLag.Sub(own.lastPause) > 2*pulseInterval
	wasBusy := time.Since(time.UnixMilli(s.schedule.lastBusy.Load())) < overloadMemory
	return hasLagged || wasBusy
}

// cannotCommit returns the value of protocol.ScrapeState.CannotCommit.
func (s *Scraper) cannotCommit() bool {
	now := time.Now()
	return s.assignState.Load().CannotCommit(assign.Commits{
		Overloaded:     s.isOverloaded(),
		Stuck:          s.commits.failing(now) || s.commits.overdue(now),
		WithoutSuccess: s.commits.withoutSuccess(now),
	})
}

// hasLostJob reports whether an island reaches no target of a job that was up before. Another node
// may still reach them. before is the result for targets that have not been scraped yet.
func (s *Scraper) hasLostJob(before bool) bool {
	lastLag := s.standing.get().lastLag
	mayBeUp := func(t *scrape.Target) bool {
		if t.Health() == scrape.HealthUnknown || lastLag.After(t.LastScrape()) {
			return !before
		}
		return !mayDependOnNode(t.LastError())
	}
	jobs := s.pools.TargetsActive()
	for _, targets := range jobs {
		if len(targets) < 2 || slices.ContainsFunc(targets, mayBeUp) {
			continue
		}
		since := time.Now().Add(-time.Hour)
		up, _ := s.lastValue(reportLabels(targets[0], "up"), since)
		seconds, _ := s.lastValue(reportLabels(targets[0], "scrape_duration_seconds"), since)
		if up == 1 && seconds < 1 { // Further islands would only add to the load of a slow target.
			return true
		}
	}
	return before && s.inventory.Load().scraped == 0
}
