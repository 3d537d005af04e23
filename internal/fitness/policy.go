// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fitness

import (
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/internal/health"
)

const (
	// Persistence is how long a condition must last before it causes a transfer. It also gives the
	// other nodes time to notice a fault that they share.
	Persistence = 15 * time.Second
	// recoveryTime is how long a node stays unfit after a condition has ended. Otherwise the first
	// node to notice the end of a shared fault would look fitter than the leader.
	recoveryTime = 20 * time.Second

	// A condition that ends within leaderOnlyWithin of the transfer that it caused may be a result
	// of leading, such as overload, and would then return with the leadership. The node stays unfit
	// for minHold. The hold doubles with every repetition, unless the condition has stayed away for
	// forgetAfter since the last hold.
	leaderOnlyWithin = 20 * time.Second
	minHold          = 5 * time.Minute
	maxHold          = 4 * time.Hour
	forgetAfter      = time.Hour

	// A node that is elected with the wrong rules evaluates none, so it cannot wait for
	// Persistence. That applies to a difference that shows within electedWithin of the election and
	// has lasted for minRulesPersistence.
	electedWithin       = 3 * time.Second
	minRulesPersistence = time.Second

	// maxReload is how long a rolling reload may take. After that, a leader that still lacks the
	// majority's rules is assumed to have been left out.
	maxReload = time.Hour
)

// Policy holds a node's conditions and the history of its transfers. The zero value is ready to
// use. Safe for concurrent use.
type Policy struct {
	mu      sync.Mutex // Protects the fields below.
	current map[health.Reason]health.Observation
	history map[health.Reason]history

	// The latest transfer because of health.RulesDiffer, and the rules that this node had then.
	rulesSuccessor, rulesVersion string
}

// history is the past of one reason.
type history struct {
	transferred time.Time // When the reason last caused a transfer.
	unfitUntil  time.Time
	hold        time.Duration // The length of the latest hold.
	holdEnd     time.Time
}

// Observe takes the latest results of the node's health checks.
func (p *Policy) Observe(latest map[health.Reason]health.Observation) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, reason := range health.Ranked {
		if p.current[reason].State == health.Degraded && latest[reason].State != health.Degraded {
			p.setHistory(reason, p.history[reason].afterRecovery(reason, p.current[reason].Since))
		}
	}
	p.current = latest
	if latest[health.RulesDiffer].Version != p.rulesVersion || time.Since(p.history[health.RulesDiffer].transferred) > maxReload {
		p.rulesSuccessor = ""
	}
}

// afterRecovery returns h updated for a condition that began at onset and has just ended.
func (h history) afterRecovery(reason health.Reason, onset time.Time) history {
	now := time.Now()
	h.unfitUntil = now.Add(recoveryTime)
	causedTransfer := h.transferred.After(onset) && now.Sub(h.transferred) <= leaderOnlyWithin
	if !causedTransfer || reason == health.RulesDiffer { // Leading does not change a node's rules.
		return h
	}
	if onset.Sub(h.holdEnd) > forgetAfter {
		h.hold = 0
	}
	h.hold = min(max(2*h.hold, minHold), maxHold)
	h.holdEnd = now.Add(h.hold)
	return h
}

func (p *Policy) setHistory(reason health.Reason, h history) {
	if p.history == nil {
		p.history = make(map[health.Reason]history)
	}
	p.history[reason] = h
}

// Report returns the node's Report, without the measurements.
func (p *Policy) Report() Report {
	p.mu.Lock()
	defer p.mu.Unlock()
	r := Report{Rules: p.current[health.RulesDiffer].Version, RulesSuccessor: p.rulesSuccessor}
	now := time.Now()
	for _, reason := range health.Ranked {
		switch state, h := p.current[reason].State, p.history[reason]; {
		case state == health.Degraded, now.Before(h.unfitUntil), now.Before(h.holdEnd):
			r.Unfit = append(r.Unfit, reason)
		case state == health.Healthy:
			r.Healthy = append(r.Healthy, reason)
		}
	}
	return r
}

// Leader describes the view of the node that leads.
type Leader struct {
	ID      string
	Elected time.Time
	Voters  map[string]Report // The recent reports of the other voters.
}

// Fitter returns the reason for which this node, the leader, should transfer its leadership to the
// candidate. ok is false unless the candidate is strictly fitter.
func (p *Policy) Fitter(l Leader, candidate string) (_ health.Reason, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	theirs := l.Voters[candidate]
	for _, reason := range health.Ranked {
		own := p.current[reason]
		lasting := own.State == health.Degraded && time.Since(own.Since) >= Persistence
		if own.State == health.Degraded && reason == health.RulesDiffer {
			elected := own.Since.Sub(l.Elected) < electedWithin && time.Since(own.Since) >= minRulesPersistence
			lasting = (lasting || elected) && !l.sameReload(own.Version, theirs.Rules)
		}
		switch {
		case lasting && slices.Contains(theirs.Healthy, reason):
			return reason, true
		case !lasting && theirs.IsUnfit(reason):
			return "", false
		}
	}
	return "", false
}

// sameReload reports whether a transfer from a leader with ownRules to a node with theirRules would
// be the second one of a rolling reload. The first leader to be reloaded is in the minority and
// transfers. Its successor then either gets the same rules while they are still in the minority, or
// is left with the old rules when the majority changes.
func (l Leader) sameReload(ownRules, theirRules string) bool {
	for _, r := range l.Voters {
		if r.RulesSuccessor == l.ID && (r.Rules == ownRules || r.Rules == theirRules) {
			return true
		}
	}
	return false
}

// Transferring records that this node is about to transfer its leadership for the given reason. It
// is called in advance because a transfer that times out may still succeed.
func (p *Policy) Transferring(reason health.Reason, to string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	h := p.history[reason]
	h.transferred = time.Now()
	p.setHistory(reason, h)
	if reason == health.RulesDiffer {
		p.rulesSuccessor, p.rulesVersion = to, p.current[reason].Version
	}
}
