// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	checkInterval = 500 * time.Millisecond
	// restartGracePeriod replaces Options.After on a node that restarts with a local store.
	restartGracePeriod = 3 * time.Second
	// electionTimeouts is the shortest wait while a majority responds, in election timeouts. It
	// leaves time to replace a leader that cannot commit, and for one failed election.
	electionTimeouts = 3
)

// view is the state of the cluster that decides whether a node is in island mode.
type view struct {
	Roster interface {
		ID() string
		Leader() (id string, ok bool)
		LastLeaderContact() time.Time
		HasQuorum() bool
		Voters() []string
		Members() []cluster.Member
	}
	DiskShortage    func() bool
	Ready           func() error
	ElectionTimeout func() time.Duration
}

// trigger decides when a node enters and leaves island mode. It counts checks instead of reading a
// clock, so that the time for which the node was paused does not count as a wait for the others.
type trigger struct {
	cluster view
	after   time.Duration // Options.After.
	wait    time.Duration // The wait without a majority. Less than after until the first contact.

	contact   time.Time     // The last progress of the cluster, or the start of this node.
	waited    time.Duration // Time without progress.
	stalled   bool          // Whether the wait has expired since the last progress.
	uncovered time.Duration // Time for which no peer has covered for this stalled node.
	covered   bool          // Whether a peer has covered for this node since the last progress.
	committed bool          // Whether there has been progress since the start of this node.
	lowDisks  bool          // Whether a disk shortage has started island mode.
}

// hasCurrentSamples reports whether the cluster has committed scrapes until a moment ago.
func (t *trigger) hasCurrentSamples() bool { return t.committed && t.waited < MinAfter }

// check must be called once per checkInterval. It reports whether the node, whose status is self,
// should be in island mode.
func (t *trigger) check(self func() protocol.IslandStatus) bool {
	t.waited += checkInterval
	contact, shortage := t.cluster.Roster.LastLeaderContact(), t.cluster.DiskShortage()
	switch {
	case !contact.After(t.contact):
	case shortage:
		t.contact = contact // A leader that rejects samples makes no progress.
	default:
		*t = trigger{cluster: t.cluster, after: t.after, wait: t.after, contact: contact, committed: true}
	}
	// A node that is not ready may have outdated samples, so it alerts only if no other node does.
	if shortage && t.after > 0 && (t.cluster.Ready() == nil || t.lowDisks) {
		t.stalled, t.lowDisks = true, true
		return true
	}
	if t.stalled = t.stalled || t.expired(); !t.stalled {
		return false
	}
	status := self()
	covered, turn := t.survey(status)
	if covered {
		t.uncovered, t.covered = 0, true
		return false
	}
	t.uncovered += checkInterval
	// Nodes take turns, so that each hears of an earlier one before it starts the same work.
	return status.IsIsland() || t.uncovered > time.Duration(turn)*t.cluster.ElectionTimeout()/2
}

// sleep waits for the next check, and returns false if ctx is done. While the cluster makes
// progress, it skips every second check, and counts the time that has passed unobserved.
func (t *trigger) sleep(ctx context.Context) bool {
	if t.waited > 0 {
		timeutil.Sleep(ctx, timeutil.Until(checkInterval))
	} else {
		timeutil.Sleep(ctx, timeutil.Until(2*checkInterval))
		unobserved := max(time.Since(t.contact)-checkInterval, 0)
		t.waited = min(unobserved.Truncate(checkInterval), 2*checkInterval)
	}
	return ctx.Err() == nil
}

func (t *trigger) expired() bool {
	if t.after == 0 || t.waited < t.wait {
		return false
	}
	mayBeElecting := t.waited < max(t.after, electionTimeouts*t.cluster.ElectionTimeout())
	return !mayBeElecting || !t.cluster.Roster.HasQuorum()
}

// survey reports whether a peer covers for this node, and returns the number of peers whose turn to
// enter island mode is earlier. The leader goes last, because it needs its CPU to restore progress.
func (t *trigger) survey(self protocol.IslandStatus) (covered bool, turn int) {
	id := t.cluster.Roster.ID()
	leader, _ := t.cluster.Roster.Leader()
	members := t.cluster.Roster.Members()
	mayBeOverloaded := majorityAlive(members, t.cluster.Roster.Voters())
	for _, m := range members {
		if m.ID == id || m.Stale {
			continue
		}
		other := protocol.IslandAttr.Get(m).Value
		if other.Covers && !other.IsIsland() {
			return true, 0 // The peer is part of a cluster that commits.
		}
		if !mayBeOverloaded {
			continue
		}
		if id == leader || m.ID != leader && m.ID < id {
			turn++
		}
		// Of two islands, the older one continues, because it has more data.
		competing := self.IsIsland() && self.Covers
		older := cmp.Or(other.Since.Compare(self.Since), cmp.Compare(m.ID, id)) < 0
		covered = covered || other.Covers && (!competing || older)
	}
	return covered, turn
}

// majorityAlive reports whether a majority of the voters is running. Unlike HasQuorum, it counts
// the nodes that only a peer hears, because starved nodes barely hear each other.
func majorityAlive(members []cluster.Member, voters []string) bool {
	alive := 0
	for _, m := range members {
		if slices.Contains(voters, m.ID) {
			alive++
		}
	}
	return alive > len(voters)/2
}

// watch enters and leaves island mode, and keeps i.progress up to date.
func (i *Island) watch() {
	defer i.leave()
	n := i.opts.Cluster
	v := view{Roster: n.Roster, DiskShortage: n.Disk.Shortage, Ready: n.Ready, ElectionTimeout: n.ElectionTimeout}
	t := trigger{cluster: v, after: i.opts.After, wait: i.opts.After, contact: time.Now()}
	err := os.RemoveAll(i.dir() + durable.TmpSuffix)
	i.reportFailure(i.ctx, "Cannot remove a partly deleted local store of island mode", err)
	_, err = os.Stat(i.dir())
	leftoverStore := err == nil // The node was stopped before it could merge its samples.
	if leftoverStore {
		t.wait = min(t.wait, restartGracePeriod)
	}
	for t.sleep(i.ctx) {
		if leftoverStore {
			i.mu.Lock()
			i.ensureStore()
			leftoverStore = false
			i.mu.Unlock()
		}
		i.observeShortage()
		wanted := t.check(i.status) && i.isMember()
		i.updateProgress(t.stalled, t.contact) // Before enter, because the ruler runs one term at a time.
		if i.progress.Load().ctx.Err() != nil || !i.opts.Cluster.Roster.HasQuorum() {
			i.lastStall.Store(time.Now().UnixMilli())
		}
		switch e := i.active.Load(); {
		case wanted && e == nil:
			i.enter(&t)
		case wanted:
			i.updateNotice(e)
		case e != nil && t.stalled: // Another node covers for this one.
			i.leave()
		case e != nil:
			i.markReturn(e)
			i.leave()
		}
	}
}

// observeShortage reports whether there is a disk shortage, and notes that for the outage record.
func (i *Island) observeShortage() bool {
	shortage := i.shortage()
	if shortage {
		i.lastShortage.Store(time.Now().UnixMilli())
	}
	return shortage
}

// onlyLacksSpace reports whether the cluster works, except that it rejects samples.
func (i *Island) onlyLacksSpace() bool { return i.shortage() && i.opts.Cluster.Ready() == nil }

// updateNotice follows a change between a disk shortage and a loss of quorum.
func (i *Island) updateNotice(e *episode) {
	ready := i.opts.Cluster.Ready() == nil
	if ready && !i.shortage() {
		return // Island mode is about to end.
	}
	if e.lowDisks.Swap(ready) != ready {
		i.opts.Changed(e.notice())
	}
}

// isMember reports whether this node is a working member of a cluster that has been formed.
func (i *Island) isMember() bool {
	err := i.opts.Cluster.Ready()
	return len(i.opts.Cluster.Roster.Voters()) > 0 && !errors.Is(err, cluster.ErrStopped) && !errors.Is(err, cluster.ErrFSMFailed)
}

// progressPeriod is a period in which the cluster commits. Its context is canceled when any node may have
// become an island.
type progressPeriod struct {
	ctx     context.Context
	cancel  context.CancelFunc
	contact time.Time // The last progress of the cluster within the period.
}

func newProgress() *progressPeriod {
	ctx, cancel := context.WithCancel(context.Background())
	return &progressPeriod{ctx, cancel, time.Now()}
}

// updateProgress extends or ends the current period of progress, or starts the next one.
func (i *Island) updateProgress(stalled bool, contact time.Time) {
	p := *i.progress.Load()
	switch {
	case p.ctx.Err() != nil && !stalled:
		p = *newProgress()
	case stalled || i.mayHaveIslands(contact): // The trigger does not count a pause of this process.
		p.cancel()
		return
	}
	p.contact = contact
	i.progress.Store(&p)
}

// mayHaveIslands reports whether other nodes may be islands if the cluster makes no progress until t.
func (i *Island) mayHaveIslands(t time.Time) bool {
	return i.opts.After > 0 && t.Sub(i.progress.Load().contact) >= i.opts.After
}
