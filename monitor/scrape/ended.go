// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/cluster/tally"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/logging"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// The leader writes all final stale markers, because a scraping node cannot tell a removed target from
// one that has moved. It ends a target that has missed two scrapes and that no live node has, once
// their discovery has completed. A target that exists keeps its series even if nobody scrapes it, as
// in a Prometheus that is down.

const (
	// The leader looks for idle targets when the next one may be due, but within these limits.
	minEndInterval, maxEndInterval = time.Second, 5 * time.Second
	// endTimeout limits the commit of one target's stale markers.
	endTimeout = 30 * time.Second
	// maxParallelEnds is the number of targets whose stale markers are committed at once.
	maxParallelEnds = 16
)

// targetEnder is the leader's task that ends removed targets.
type targetEnder struct {
	scraper *Scraper
	node    *cluster.Node
	state   *fsm.FSM

	logLimiter      logging.Limiter
	ended, failures prometheus.Counter
}

// EndRemovedTargets makes this node, whenever it is the leader, write the stale markers of removed
// targets, instead of their last owners. All nodes of a cluster must call it, or none.
func (s *Scraper) EndRemovedTargets(node *cluster.Node, state *fsm.FSM, r prometheus.Registerer) {
	e := &targetEnder{
		scraper: s, node: node, state: state,
		ended: promauto.With(r).NewCounter(prometheus.CounterOpts{
			Name: "deucalion_scrape_ended_targets_total",
			Help: "Removed targets whose stale markers this node wrote as the leader.",
		}),
		failures: promauto.With(r).NewCounter(prometheus.CounterOpts{
			Name: "deucalion_scrape_end_failures_total",
			Help: "The leader's checks for removed targets in which a request to a node or a commit failed.",
		}),
	}
	protocol.ScrapePresenceCall.Handle(node.RPC, infallible(s.presence))
	node.Leadership.WhileLeading(e.run)
	s.hasEnder.Store(true)
}

// leaderEndsTargets is false on an island.
func (s *Scraper) leaderEndsTargets() bool { return s.hasEnder.Load() && !s.agreement.Suspended() }

func (e *targetEnder) run(ctx context.Context, term uint64) {
	for ctx.Err() == nil {
		idle, wait := idleTargets(e.state.ScrapedTargets(), time.Now())
		if err := e.resolve(ctx, term, idle); err != nil && ctx.Err() == nil {
			e.failures.Inc()
			if e.logLimiter.Allow("failure") {
				e.scraper.logger.Warn("Cannot write the stale markers of removed targets, will retry", "err", err)
			}
		}
		timeutil.Sleep(ctx, wait.Truncate(minEndInterval)-minEndInterval+timeutil.Until(minEndInterval))
	}
}

// idleTargets returns the targets that have missed two scrapes, and the time until the next check.
func idleTargets(all []entry.ScrapeSlot, now time.Time) (idle []entry.ScrapeSlot, wait time.Duration) {
	wait = maxEndInterval
	for _, t := range all {
		// Prometheus waits as long before it ends a target.
		left := time.UnixMilli(t.At + 2*t.Every + t.Every/10).Sub(now)
		if left <= 0 {
			idle, left = append(idle, t), -left/10 // Back off while a target stays idle.
		}
		wait = min(wait, left)
	}
	return idle, max(wait, minEndInterval)
}

// resolve ends or forgets those of the idle targets that no longer exist.
func (e *targetEnder) resolve(ctx context.Context, term uint64, idle []entry.ScrapeSlot) error {
	if len(idle) == 0 {
		return nil
	}
	poll, askErr := e.ask(ctx, idle)
	jobs := e.node.Settings.Agreement().View().Agreed[rollout.Jobs]
	var forget kv.Changes
	var commits errgroup.Group
	commits.SetLimit(maxParallelEnds)
	for _, t := range idle {
		// Prometheus writes no stale markers when a whole job is removed or renamed.
		if jobs[t.Job] == rollout.Removed || poll.allLack(t.Job) {
			fsm.ForgetTarget(&forget, t)
		} else if poll.isRemoved(t, e.scraper.maxStall) {
			commits.Go(func() error { return e.end(ctx, term, t, poll.markerTime(t, e.scraper.maxStall)) })
		}
	}
	err := errors.Join(askErr, commits.Wait())
	if !forget.Empty() {
		err = errors.Join(err, e.node.Requests.Put(ctx, term, forget))
	}
	return err
}

// end commits a scrape of t without any series, so that all series of t get a stale marker.
func (e *targetEnder) end(ctx context.Context, term uint64, t entry.ScrapeSlot, at int64) error {
	ctx, cancel := context.WithTimeout(ctx, endTimeout)
	defer cancel()
	b := e.state.NewBatch()
	defer b.Release()
	t.At = at
	b.SetWriteOptions(entry.WriteOptions{Term: term, Slot: t})
	b.MarkMissingSeries()
	out, err := b.Commit(ctx, e.node.Requests)
	if err != nil {
		return fmt.Errorf("end a target of job %q: %w", t.Job, err)
	}
	if out.Floats > 0 {
		e.ended.Inc()
	}
	return nil
}

// ask returns what the live nodes know of the targets, even if some of them fail to respond.
func (e *targetEnder) ask(ctx context.Context, targets []entry.ScrapeSlot) (presencePoll, error) {
	q := protocol.PresenceQuery{}
	for _, t := range targets {
		q[t.Job] = append(q[t.Job], t.Target)
	}
	members := e.node.Roster.Members()
	reports, errs := make([]protocol.PresenceReport, len(members)), make([]error, len(members))
	var requests sync.WaitGroup
	for i, m := range members {
		if m.ID == e.node.ID() {
			reports[i] = e.scraper.presence(q)
			continue
		}
		requests.Go(func() {
			report, err := callPeer(ctx, e.scraper.peers, m, protocol.ScrapePresenceCall, q)
			if err != nil {
				errs[i] = fmt.Errorf("ask node %s for its targets: %w", m.ID, err)
				return
			}
			reports[i] = report
		})
	}
	requests.Wait()
	voters := e.node.Roster.Voters()
	poll := presencePoll{at: time.Now(), asked: len(members), voters: tally.Tally[protocol.PresenceReport]{Voters: len(voters)}}
	for i, r := range reports {
		if r == nil {
			continue
		}
		if poll.all = append(poll.all, r); slices.Contains(voters, members[i].ID) {
			poll.voters.Votes = append(poll.voters.Votes, r)
		}
	}
	return poll, errors.Join(errs...)
}

// presencePoll holds the reports of the nodes that have responded and know their targets.
type presencePoll struct {
	at     time.Time
	asked  int // The number of live nodes.
	all    []protocol.PresenceReport
	voters tally.Tally[protocol.PresenceReport]
}

// allLack reports whether all voters have responded, and no node has the job.
func (p presencePoll) allLack(job string) bool {
	return len(p.voters.Votes) == p.voters.Voters && !slices.ContainsFunc(p.all, func(r protocol.PresenceReport) bool {
		_, has := r[job]
		return has
	})
}

// isRemoved reports whether the target whose last scrape is t no longer exists.
func (p presencePoll) isRemoved(t entry.ScrapeSlot, maxStall time.Duration) bool {
	idle := p.at.Sub(time.UnixMilli(t.At))
	hasSilentNode := len(p.all) < p.asked
	if hasSilentNode && idle < maxStall {
		return false // A live node that has not responded may have scrapes in its queue.
	}
	// The discovery of a node without the target is complete, or has been incomplete since before the
	// last scrape, or leaves the node undecided because the node has restarted since.
	var anyComplete, anyIncomplete, anyUndecided, anyLocal bool
	for _, r := range p.all {
		job, hasJob := r[t.Job]
		restarted := job.Uptime < idle
		anyLocal = anyLocal || job.Local
		switch {
		case job.Has[t.Target]:
			return false
		case job.Local && hasSilentNode:
			return false // Once a machine's node is running again, only that node has its local targets.
		case !hasJob, job.Outvoted: // The node also lacks the targets that the agreed settings keep.
		case job.Discovered:
			anyComplete = true
		case restarted && job.Uptime < lackingGrace:
			return false
		case restarted:
			anyUndecided = true
		default:
			anyIncomplete = true
		}
	}
	// A mechanism that fails or finds nothing may never deliver. The target was scraped without it, so
	// if all voters have responded, whichever node discovered the target has dropped it.
	allResponded := len(p.voters.Votes) == p.voters.Voters
	confirmed := anyComplete || anyIncomplete && allResponded
	if anyUndecided {
		// Such a node counts like one that is down, except that no peer knows its local targets.
		confirmed = anyComplete && !anyLocal
	}
	return confirmed && p.voters.Holds(func(protocol.PresenceReport) bool { return true })
}

// markerTime returns the time of the first scrape that a removed target has missed. That follows t,
// its last stored scrape, unless the target may have outlived t, as during a loss of quorum. Island
// mode may then yet supply the samples in between.
func (p presencePoll) markerTime(t entry.ScrapeSlot, maxStall time.Duration) int64 {
	var scrapes int64 // Between t and the removal.
	for _, r := range p.all {
		since := r[t.Job].SinceRemoval
		outlived := p.at.Add(-since).UnixMilli() - t.At
		if since != 0 && outlived > 2*t.Every+maxStall.Milliseconds() {
			scrapes = max(scrapes, outlived/t.Every)
		}
	}
	return min(t.At+(scrapes+1)*t.Every, p.at.UnixMilli())
}
