// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rejoin

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/deucaliondb/deucalion/cluster/peers"
)

const (
	rejoinInterval    = 200 * time.Millisecond
	rejoinLogInterval = 10 * time.Second
)

// Node provides Rejoin with access to the recovering node.
type Node struct {
	ID      string
	Started time.Time
	// Wait is the minimum time after Started before a voter may vote again. It must exceed the time
	// for which a vote cast before the restart can still be in flight.
	Wait time.Duration
	// Ephemeral is true if lost data directories can never be restored, as with emptyDir volumes.
	Ephemeral bool
	// Voters returns the IDs of the voters in the Raft configuration. Seen returns the IDs of the
	// nodes known to gossip.
	Voters func() []string
	Seen   func() []string
	// Ask fetches the reports of the given nodes, omitting those that do not respond.
	Ask func(ctx context.Context, ids ...string) map[string]peers.Report
	// Term returns Raft's current term, and Applied the FSM's applied index. Fresh reports whether
	// a leader has confirmed that the local state is up to date.
	Term, Applied func() uint64
	Fresh         func() bool
}

// Rejoin blocks until the node may vote again or ctx is done.
func (s *State) Rejoin(ctx context.Context, n Node) {
	r := &rejoin{State: s, Node: n, waitingLog: rate.Sometimes{Interval: rejoinLogInterval}}
	r.run(ctx)
}

// rejoin determines when a recovering node can safely vote again. It has two steps:
//
//  1. The node collects terms from its peers until the responders intersect every quorum in which
//     it may have voted. With n voters and a quorum of m, that takes n-m+1 voters that are not
//     recovering themselves. The highest of their terms becomes the minimum term that the node
//     accepts. Unless all voters respond, it also waits until any earlier vote can no longer be in
//     flight.
//  2. The node follows the leader until it has applied the leader's whole log, committed or not, as
//     of the time it asked. It then holds every entry that it may have acknowledged and that either
//     is committed or can be committed without being sent again.
//
// A non-voter may have been a voter before it was removed and wiped. It collects terms from a
// quorum of the voters and catches up too, because with an empty log it would vote for any
// candidate, including one that has not learned of the removal. It does not have to wait, because
// nodes that know of the removal ignore its earlier votes, and a majority of the voters
// knows of it.
//
// If all nodes but one have lost their state, acknowledged entries may be gone. An operator must
// then decide, because a disk might still be restored. With ephemeral storage there is nothing to
// wait for, so the remaining node becomes the leader.
//
// Cost: a wiped voter cannot vote for at least 10 seconds. This mechanism can be removed when
// hashicorp/raft can readmit a voter that has lost its disk.
type rejoin struct {
	*State
	Node

	waitingLog     rate.Sometimes
	reportedVoters []string // Voters of the newest configuration that any peer reported.
	minTermKnown   bool     // Whether step 1 is complete.
	voter          bool     // Whether this node is a voter in that configuration.
	termFloor      uint64   // Lowest term that this node accepts.
	// target is the leader's last index when it was first asked in targetTerm.
	target, targetTerm uint64
}

func (r *rejoin) run(ctx context.Context) {
	for ctx.Err() == nil {
		loss := r.Get()
		if loss == nil {
			return
		}
		if r.step(ctx, loss) {
			if err := r.End(); err != nil {
				r.logger.Warn("Failed to complete recovery; this node still cannot vote", "err", err)
			} else if loss.Forming == nil {
				r.logger.Info("This node has recovered its Raft state and can vote again", "reason", loss.Reason)
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(rejoinInterval):
		}
	}
}

// step runs one round of recovery and reports whether the node may fully participate again.
func (r *rejoin) step(ctx context.Context, lost *Marker) bool {
	ids := r.Voters()
	switch {
	case slices.Equal(ids, []string{r.ID}): // A sole voter has made no promises to other nodes.
		return true
	case lost.Forming != nil:
		return len(ids) > 0 && r.checkBootstrap(lost, ids)
	}
	reports := r.fetchReports(ctx, ids)
	if r.minTermKnown {
		return r.caughtUp(reports)
	}
	configVoters, ok := newestConfiguration(reports)
	if !ok {
		r.logWaiting("no other node with intact Raft state has responded yet", corruptPeers(reports))
		return false
	}
	r.reportedVoters = configVoters
	member := slices.Contains(configVoters, r.ID)
	minTerm, partner, enough := r.computeMinTerm(configVoters, member, reports)
	if !enough {
		return false
	}
	r.SetMinTerm(minTerm, partner)
	// This result is final: the node makes no promises while it recovers, and its peers might lose
	// their state later.
	r.minTermKnown, r.termFloor, r.voter = true, minTerm, member
	return r.caughtUp(reports)
}

// checkBootstrap reports whether the node is in the cluster that it agreed to bootstrap, which may
// have grown since. If it is in a different cluster, the node falls back to normal recovery.
func (r *rejoin) checkBootstrap(lost *Marker, voters []string) bool {
	if !slices.ContainsFunc(lost.Forming, func(id string) bool { return !slices.Contains(voters, id) }) {
		return true
	}
	if err := r.AgreeToBootstrap(nil); err != nil {
		r.logger.Warn("Failed to persist the recovery marker", "err", err)
	}
	return false
}

// fetchReports returns the reports of all nodes known from any source.
func (r *rejoin) fetchReports(ctx context.Context, ids []string) map[string]peers.Report {
	want := map[string]bool{}
	for _, id := range slices.Concat(ids, r.reportedVoters, r.Seen()) {
		want[id] = true
	}
	delete(want, r.ID)
	return r.Ask(ctx, slices.Collect(maps.Keys(want))...)
}

// corruptPeers returns the nodes that are recovering for another reason than being new.
func corruptPeers(reports map[string]peers.Report) (ids []string) {
	for id, rep := range reports {
		if rep.Recovering != "" && rep.Recovering != reasonEmptied {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// newestConfiguration returns the voters reported by the leader with the highest term or, if there
// is no leader, by the node with the longest log.
func newestConfiguration(reports map[string]peers.Report) (ids []string, ok bool) {
	var best peers.Report
	for _, rep := range reports {
		if rep.Recovering == "" && len(rep.Voters) > 0 && compareReports(rep, best) > 0 {
			best, ok = rep, true
		}
	}
	return best.Voters, ok
}

func compareReports(a, b peers.Report) int {
	leader := func(r peers.Report) uint64 {
		if r.Leader {
			return r.Term
		}
		return 0
	}
	return cmp.Or(cmp.Compare(leader(a), leader(b)), cmp.Compare(a.LastIndex, b.LastIndex), cmp.Compare(len(a.Voters), len(b.Voters)))
}

// computeMinTerm performs step 1 of rejoin. It returns the highest term among the responding
// voters, and whether enough of them have responded. If this node is a voter and only one responder
// has intact state, partner is that responder.
func (r *rejoin) computeMinTerm(
	configVoters []string, member bool, reports map[string]peers.Report,
) (minTerm uint64, partner string, enough bool) {
	majority := len(configVoters)/2 + 1
	need, others := majority, len(configVoters)
	if member {
		need, others = len(configVoters)-majority+1, len(configVoters)-1
	}
	responded, empty, lost := 0, 0, []string{}
	for _, id := range configVoters {
		rep, ok := reports[id]
		switch {
		case !ok:
		case rep.Recovering != "":
			lost = append(lost, id)
			if rep.Recovering == reasonEmptied {
				empty++
			}
		default:
			responded++
			partner = id
			minTerm = max(minTerm, rep.Term)
		}
	}
	if !member || responded > 1 {
		partner = ""
	}
	// The cluster's only remaining data is on partner.
	soleSurvivor := r.Ephemeral && partner != "" && empty == others-1 && r.Reason() == reasonEmptied
	switch {
	case others-len(lost) < need && !soleSurvivor:
		r.logWaiting("too many nodes have lost their Raft state", lost)
		return 0, "", false
	case responded < need && !soleSurvivor:
		r.logWaiting("too few of the other nodes have responded", nil)
		return 0, "", false
	case responded < others && time.Since(r.Started) < r.Wait:
		return 0, "", false
	}
	if soleSurvivor && len(lost) > 0 {
		r.logger.Warn("All nodes but one have permanently lost their data; the cluster continues with the data of the remaining node",
			"left", partner, "lost", lost)
	}
	return minTerm, partner, true
}

// caughtUp performs step 2 of rejoin and reports whether it is complete.
func (r *rejoin) caughtUp(reports map[string]peers.Report) bool {
	for _, rep := range reports {
		if rep.Leader && rep.Term >= r.termFloor && rep.Term > r.targetTerm {
			r.target, r.targetTerm = rep.LastIndex, rep.Term
		}
	}
	if r.targetTerm > 0 && r.Applied() >= r.target && r.Node.Term() == r.targetTerm && r.Fresh() {
		return !r.voter || time.Since(r.Started) >= r.Wait
	}
	r.logWaiting("catching up", nil)
	return false
}

// logWaiting logs the reason why the node is still recovering, at most once per rejoinLogInterval.
func (r *rejoin) logWaiting(waitingFor string, lost []string) {
	if time.Since(r.Started) < time.Second {
		return
	}
	r.waitingLog.Do(func() {
		l := r.logger.With("waiting", waitingFor, "reason", r.Reason(), "voters", r.reportedVoters)
		if len(lost) == 0 {
			l.Info("This node cannot vote until it has recovered its Raft state")
			return
		}
		l.Error("This node cannot recover automatically, and the cluster may have no leader: acknowledged samples may exist only in the lost data. "+
			"Keep all data directories. Start the missing nodes with their data or, if no quorum is intact, stop all nodes and run deucalion recover",
			"also_lost", lost)
	})
}
