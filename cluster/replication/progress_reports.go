// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package replication

import (
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
)

// The reports that the members exchange every second prove as much as a read index round: if a
// quorum was still in the leader's term at some time, no newer leader had been elected by then, and
// the leader's commit index from then on covers every earlier write. That saves half the requests
// of an idle cluster. Reads still run their own rounds.

// maxSkippedTime limits the time between real rounds, because only those detect a diverged log.
const maxSkippedTime = 30 * time.Second

// verifiedTerm is a term in which the latest real round has succeeded. Its leader has therefore
// committed an entry, and knows the commit index of its predecessors.
type verifiedTerm struct {
	term       uint64 // 0 if the round has failed.
	at         time.Time
	reportedAt time.Time // Up to when reports have last confirmed a leader.
}

func (p *Progress) setVerified(term uint64, at time.Time, succeeded bool) {
	if !succeeded || term != p.raft.Term() {
		term = 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.verified.term, p.verified.at = term, at
}

// reportsReplaceRound reports whether reports have confirmed the leader in the last interval, and
// can be expected to do so again.
func (p *Progress) reportsReplaceRound() bool {
	if p.timeouts.Election() > 5*roundInterval { // Reports are then rarer than rounds.
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	v := p.verified
	return v.term != 0 && time.Since(v.at) < maxSkippedTime && time.Since(v.reportedAt) < roundInterval*5/4
}

// ObserveReports records the progress that the latest reports prove. It does so only in a settled
// cluster, because a real round also tests the leader's own connections.
func (p *Progress) ObserveReports() {
	if !p.peers.Settled(raftnode.SettleTime) || p.life.IsStopped() || p.fsm.Err() != nil {
		return
	}
	var reports []timedReport
	for _, id := range p.raft.Voters() {
		r := timedReport{}
		r.Report, r.builtAt = p.peers.BuiltAt(id)
		if id == p.id {
			r.builtAt = time.Now()
			r.Term, r.Leader = p.raft.LeadingTerm()
			r.CommitIndex = p.raft.CommitIndex()
		}
		reports = append(reports, r)
	}
	p.mu.Lock()
	at, index := confirmedBy(reports, p.verified.term)
	isNew := at.After(p.verified.reportedAt)
	if isNew {
		p.verified.reportedAt = at
	}
	isNew = isNew && at.After(p.verified.at)
	p.mu.Unlock()
	if isNew {
		p.record(at, at, index)
	}
}

type timedReport struct {
	peers.Report
	builtAt time.Time
}

// confirmedBy takes the reports of all voters, and returns a time and an index that covers all
// writes that were acknowledged before it. The time is zero if they do not confirm a leader of term.
func confirmedBy(voters []timedReport, term uint64) (at time.Time, index uint64) {
	quorum := peers.Majority(len(voters))
	slices.SortFunc(voters, func(a, b timedReport) int { return b.builtAt.Compare(a.builtAt) })
	confirmations, hasLeader := 0, false
	for _, r := range voters {
		if r.Term != term || !r.CanVote() {
			continue
		}
		confirmations++
		if r.Leader {
			hasLeader, index = true, r.CommitIndex
		}
		if hasLeader && confirmations >= quorum {
			return r.builtAt, index
		}
	}
	return time.Time{}, 0
}
