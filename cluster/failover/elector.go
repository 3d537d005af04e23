// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package failover

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/cluster/replication"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// The reasons for which a follower gives up on the leader, as values of the label "reason" of
// elector.campaigns.
const (
	leaderExited   = "exited"   // Its port refuses connections.
	leaderResigned = "resigned" // It reports that it no longer leads, as after a restart.
	leaderSilent   = "silent"   // No contact for the election timeout.
	leaderStalled  = "stalled"  // It sends heartbeats, but does not commit or does not respond.
)

// elector replaces a leader at once if there is proof that it is gone, and patiently otherwise.
//
// Each follower judges the leader by itself, and publishes the result as Report.Hears. When a
// majority has given up on the leader, the best of them campaigns (see chooseSuccessor). Raft's own
// timers, which expire after one to three election timeouts, remain as a fallback.
//
// A leader that cannot commit abdicates by reporting that it is stalled. It needs neither its disk
// nor a working path for large packets for that, and it stays if no majority can replace it.
type elector struct {
	id        string // The ID of this node.
	timeouts  raftnode.Timeouts
	raft      *raftnode.Raft
	peers     *peers.Table
	log       *raftlog.Stores
	progress  *replication.Progress
	paths     *pathMonitor
	recovery  *rejoin.State
	logger    *slog.Logger
	campaigns *prometheus.CounterVec
	awake     timeutil.AwakeClock

	quotaExhausted func() bool // See cluster.Config.QuotaExhausted. May be nil.
	postponed      prometheus.Counter

	// Only used by judge and act. The times are on awake.
	leader       string // The latest leader, which may be this node.
	leaderTerm   uint64 // Its term, or the term in which this node started.
	leading      bool
	leaderSince  time.Time
	stuckAt      time.Time // When this node's own disk, FSM or CPU was last stuck.
	contact      time.Time // The latest result of Raft.LastContact, on the real clock.
	contactSeen  time.Time
	contactWith  string    // The leader that made the contact, or "" if it was a candidate.
	proof        string    // Why that leader is certainly gone.
	chosenSince  time.Time // Since when this node has been the best successor, on the real clock.
	postponing   bool      // Whether the leader's current stall is tolerated because of the quota.
	campaigning  bool
	campaignTerm uint64 // The term before the campaign.

	mu        sync.Mutex // Protects the fields below.
	lost      string     // Why this node has given up on the leader, or "".
	lostTerm  uint64
	deposedAt time.Time
	ledTerm   uint64 // The latest term that this node has led.
}

// judge updates this node's opinion of the leader. If it has postponed giving up on the leader, it
// returns when it should be called again, and otherwise 0.
func (e *elector) judge() (retry time.Duration) {
	now, contact := e.awake.Now(), e.raft.Get().LastContact()
	term, leader := e.raft.TermAndLeader()
	deposed := e.leading && leader != e.id && e.raft.LastTransferTerm() != e.leaderTerm
	e.leading = leader == e.id
	if leader != "" && (leader != e.leader || term != e.leaderTerm) {
		e.leader, e.leaderTerm, e.leaderSince = leader, term, now
	}
	e.leaderTerm = cmp.Or(e.leaderTerm, term)
	// Raft also counts a granted vote as contact, which gives the candidate time to win.
	if !contact.Equal(e.contact) {
		e.contact, e.contactSeen = contact, now.Add(-min(time.Since(contact), raftnode.SettledCheckInterval))
		e.contactWith, e.proof = leader, ""
	}

	lost := ""
	if leader != e.id {
		e.contactWith = cmp.Or(leader, e.contactWith)
		// Once Raft has forgotten the leader, a restart of that node no longer refutes the proof.
		proof := e.proofAgainst(e.contactWith, term)
		if proof != "" || leader != "" {
			e.proof = proof
		}
		lost = e.reasonToGiveUp(leader, now)
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	// The last entries from the leader may still make this node the only one that can win, and it
	// cannot vote before they are written.
	write := e.log.PendingWrite()
	if write > 0 && lost != "" && e.lost == "" {
		lost, retry = "", min(max(write/4, raftnode.MinBackoff), raftnode.CheckInterval)
	}
	e.lost, e.lostTerm = lost, term
	if e.leading {
		e.ledTerm = term
	}
	if deposed {
		e.deposedAt = time.Now()
	}
	return retry
}

// proofAgainst returns why the node that this one follows is certainly not the leader, or "".
func (e *elector) proofAgainst(leader string, term uint64) string {
	if leader == "" || leader == e.id {
		return ""
	}
	if e.peers.Liveness(leader) == peers.Exited {
		return leaderExited
	}
	_, fresh := e.peers.Get(leader)
	r, builtAt := e.peers.BuiltAt(leader)
	// In a later term, it has merely stepped down for a candidate.
	resigned := r.Term == term && term == e.leaderTerm && r.Candidacy.Resigned
	// A node that has lost its Raft state does not know the term that it used to lead. But a report from
	// before its last heartbeat proves nothing, because every new node begins without that state.
	lostState := r.Recovering != "" && builtAt.After(e.contact)
	if fresh && (resigned || lostState) {
		return leaderResigned
	}
	return ""
}

func (e *elector) reasonToGiveUp(leader string, now time.Time) string {
	switch {
	case e.proof != "":
		return e.proof
	case now.Sub(e.contactSeen) >= e.timeouts.Election():
		return leaderSilent
	case leader == "":
		return ""
	// A node that is stuck itself cannot tell whose fault a stall is, and would not do better. Once it
	// recovers, the leader needs time to commit with its help.
	case e.progress.Stuck():
		e.stuckAt = now
		return ""
	case e.paths.isBroken(leader):
		return leaderStalled
	}
	stall := max(e.progress.LeaderStall(), e.progress.ForwardStall(), e.peers.Unresponsive(leader))
	// Nor would a node that has no CPU time left. An election would only add retries to the load.
	mayBeOverload := stall >= e.timeouts.QuotaCheck() && stall < e.timeouts.Overload()
	overloaded := mayBeOverload && e.quotaExhausted != nil && e.quotaExhausted()
	if overloaded {
		e.stuckAt = now
	}
	e.reportPostponement(leader, stall, overloaded)
	if min(stall, now.Sub(e.leaderSince), now.Sub(e.stuckAt)) >= e.timeouts.Stall() {
		return leaderStalled
	}
	return ""
}

// reportPostponement logs and counts each stall that only this node's overload keeps from ending
// in an election.
func (e *elector) reportPostponement(leader string, stall time.Duration, overloaded bool) {
	if stall < e.timeouts.Stall() {
		e.postponing = false
		return
	}
	if !overloaded || e.postponing {
		return
	}
	e.postponing = true
	e.postponed.Inc()
	e.logger.Warn("Postponing the replacement of a stalled leader, because this node has used up its CPU quota; raise the CPU limit",
		"leader", leader, "stall", stall)
}

// report returns the values of Report.Hears and Report.Candidacy for a report with the given term.
func (e *elector) report(term uint64) (hears string, c protocol.Candidacy) {
	hears, _ = e.raft.Leader()
	e.mu.Lock()
	state, led := e.raft.Get().State(), e.ledTerm == term
	lost := e.lost
	if e.lostTerm != term {
		lost = ""
	}
	c.Deposed = time.Since(e.deposedAt) < e.timeouts.Deposed()
	e.mu.Unlock()

	c.Campaigning = state == raft.Candidate
	// A candidate may still win its term, unless it has led that term and now asks for pre-votes.
	c.Resigned = state != raft.Leader && (!c.Campaigning || led) && e.raft.LastTransferTerm() != term
	// If every node has failed as the leader, the last one stays. Otherwise a cluster that is merely
	// slow would hold one election after the other.
	c.Abstains = !e.recovery.MayCampaign() || c.Deposed && lost == leaderStalled || !slices.Contains(e.raft.Voters(), e.id)
	if state == raft.Leader {
		c.Stalled = e.progress.LeaderStall()
		c.SlowTransfers = e.progress.SlowTransfers()
	} else if lost != "" || hears == "" {
		hears, c.LastTerm = "", e.raft.LastTerm()
	}
	return hears, c
}

// act campaigns if a majority has given up on the leader and this node is the best successor. The
// node's report must have been published since the last call of judge.
func (e *elector) act(ctx context.Context) {
	term, leader := e.raft.TermAndLeader()
	e.mu.Lock()
	reason, judged := e.lost, e.lostTerm == term
	e.mu.Unlock()
	if !judged {
		return
	}
	if leader != "" && reason == "" {
		e.campaigning, e.chosenSince = false, time.Time{}
		e.setElectionTimeout(0)
		return
	}

	voters := e.raft.Voters()
	reports := e.peers.Fresh(voters)
	successor, unanimous := chooseSuccessor(len(voters), reports)
	state := e.raft.Get().State()
	if state == raft.Leader { // It has won since the leader was read, and a campaign would depose it.
		return
	}
	isCandidate := state == raft.Candidate
	if successor == "" || term > e.campaignTerm && !isCandidate {
		e.campaigning = false
	}
	if successor != e.id {
		e.chosenSince = time.Time{}
		return
	}
	e.chosenSince = cmp.Or(e.chosenSince, time.Now())
	// Before Raft's own timer can expire, a candidacy that act did not start is a leadership transfer.
	transferred := isCandidate && e.awake.Now().Sub(e.contactSeen) < e.timeouts.Election()
	switch {
	case reason == "" || !e.mayCampaign(reason, term, voters, reports):
	// A voter that has not given up yet is probably about to, and may be the better successor.
	case !unanimous && time.Since(e.chosenSince) < e.timeouts.Settle():
	// Do not interrupt an election that is only slow. Raft repeats it after the backoff.
	case e.campaigning && (term == e.campaignTerm || !isSplitVote(e.id, term, reports)):
	case transferred && !isSplitVote(e.id, term, reports):
	case isCandidate:
		e.raft.Transport().AbandonCampaign(ctx, term)
	default:
		e.campaign(ctx, reason, term)
	}
}

// mayCampaign reports whether the reports rule out a working leader that this node has not heard of
// yet, and a newer election.
func (e *elector) mayCampaign(reason string, term uint64, voters []string, reports map[string]peers.Report) bool {
	for _, id := range voters {
		r := reports[id]
		leads := r.Leader && (r.Term > term || r.Term == term && reason != leaderStalled && r.Candidacy.Stalled == 0)
		if leads || r.Term > term && r.Candidacy.Campaigning || e.peers.Liveness(id) == peers.Unknown {
			return false
		}
	}
	return true
}

func (e *elector) campaign(ctx context.Context, reason string, term uint64) {
	e.setElectionTimeout(1 + term - min(e.leaderTerm, term))
	if !e.raft.Transport().Campaign(ctx) {
		return
	}
	e.campaigning, e.campaignTerm = true, term
	if e.leader == "" {
		return // The first election after a start replaces no leader.
	}
	e.campaigns.WithLabelValues(reason).Inc()
	e.logger.Warn("Starting an election because a majority has lost the leader", "leader", e.leader, "reason", reason, "term", term+1)
}

// setElectionTimeout sets how long Raft waits for the outcome of an election, given the number of
// elections since the last leader.
func (e *elector) setElectionTimeout(elections uint64) {
	timeout := e.timeouts.Campaign(elections)
	if err := e.raft.Reload(func(c *raft.ReloadableConfig) { c.ElectionTimeout = timeout }); err != nil {
		e.logger.Warn("Cannot change the election timeout", "timeout", timeout, "err", err)
	}
}
