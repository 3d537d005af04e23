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
	// majority's configuration is assumed to have been left out.
	maxReload = time.Hour
	// maxRemoteWriteReload replaces maxReload for RemoteWriteDiffers. It is shorter because the Raft
	// log must hold the samples for an endpoint that the leader lacks.
	maxRemoteWriteReload = 90 * time.Second
)

// configReasons are the reasons that compare a node's configuration with the majority's. One
// rolling reload can raise several of them.
var configReasons = []health.Reason{health.RulesDiffer, health.RemoteWriteDiffers}

// Policy holds a node's conditions and the history of its transfers. The zero value is ready to
// use. Safe for concurrent use.
type Policy struct {
	mu      sync.Mutex // Protects the fields below.
	current map[health.Reason]health.Observation
	history map[health.Reason]history

	reload       Reload
	reloadConfig string // The configuration of this node when reload was set.
	reloadReason health.Reason
}

// history is the past of one reason.
type history struct {
	transferred time.Time // When the reason last caused a transfer.
	unfitUntil  time.Time
	hold        time.Duration // The length of the latest hold.
	holdEnd     time.Time
}

// Observe takes the latest results of the node's health checks, and the recent reports of the other
// voters.
func (p *Policy) Observe(latest map[health.Reason]health.Observation, voters map[string]Report) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, reason := range health.Ranked {
		if p.current[reason].State == health.Degraded && latest[reason].State != health.Degraded {
			p.setHistory(reason, p.history[reason].afterRecovery(reason, p.current[reason].Since))
		}
	}
	p.current = latest
	finished := latest[p.reloadReason].State == health.Healthy && voters[p.reload.Successor].Config == p.reloadConfig
	if finished || p.config() != p.reloadConfig || time.Since(p.history[p.reloadReason].transferred) > maxReload {
		p.reload = Reload{}
	}
}

// config returns the value of Report.Config.
func (p *Policy) config() (versions string) {
	for _, reason := range configReasons {
		versions += p.current[reason].Version + "/"
	}
	return versions
}

// afterRecovery returns h updated for a condition that began at onset and has just ended.
func (h history) afterRecovery(reason health.Reason, onset time.Time) history {
	now := time.Now()
	h.unfitUntil = now.Add(recoveryTime)
	causedTransfer := h.transferred.After(onset) && now.Sub(h.transferred) <= leaderOnlyWithin
	if !causedTransfer || slices.Contains(configReasons, reason) { // Leading changes no configuration.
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
	r := Report{Config: p.config(), Reload: p.reload}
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
		lasting := p.callsForTransfer(l, reason)
		switch {
		case lasting && slices.Contains(theirs.Healthy, reason):
			return reason, true
		case !lasting && theirs.IsUnfit(reason):
			return "", false
		}
	}
	return "", false
}

// callsForTransfer reports whether the leader has a condition for the reason that it should act on.
func (p *Policy) callsForTransfer(l Leader, reason health.Reason) bool {
	own := p.current[reason]
	switch {
	case own.State != health.Degraded:
		return false
	case slices.Contains(configReasons, reason) && l.inheritedReload(p.config()):
		return reason == health.RemoteWriteDiffers && time.Since(own.Since) >= maxRemoteWriteReload
	case reason == health.RulesDiffer && own.Since.Sub(l.Elected) < electedWithin:
		return time.Since(own.Since) >= minRulesPersistence
	}
	return time.Since(own.Since) >= Persistence
}

// inheritedReload reports whether the leader, which has the given configuration, differs from the
// majority because of the rolling reload that made it the leader. The first leader to be reloaded
// is in the minority and transfers. Its successor then either gets the same configuration while
// that is still in the minority, or is left with the old one when the majority changes.
func (l Leader) inheritedReload(config string) bool {
	for _, r := range l.Voters {
		if r.Reload.Successor == l.ID && (config == r.Config || config == r.Reload.SuccessorConfig) {
			return true
		}
	}
	return false
}

// Transferring records that this node is about to transfer its leadership for the given reason to
// the voter id with the given report. It is called in advance because a transfer that times out may
// still succeed.
func (p *Policy) Transferring(reason health.Reason, id string, r Report) {
	p.mu.Lock()
	defer p.mu.Unlock()
	h := p.history[reason]
	h.transferred = time.Now()
	p.setHistory(reason, h)
	if slices.Contains(configReasons, reason) {
		p.reload, p.reloadConfig, p.reloadReason = Reload{Successor: id, SuccessorConfig: r.Config}, p.config(), reason
	}
}
