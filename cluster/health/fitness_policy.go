// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package health

import (
	"slices"
	"sync"
	"time"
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
	// forgetAfter since the last hold. A broken link also gets a hold if it causes another transfer
	// within forgetAfter, because links that fail in turn would keep moving the leadership.
	leaderOnlyWithin = 20 * time.Second
	minHold          = 5 * time.Minute
	maxHold          = 4 * time.Hour
	forgetAfter      = time.Hour

	// urgentPersistence replaces Persistence for urgentReasons.
	urgentPersistence = time.Second
)

var (
	// urgentReasons are the reasons for which rules, scrapes or remote write wait for the transfer, and
	// whose checks already rule out a shared fault.
	urgentReasons = []Reason{NoConfiguration, RulesDiffer, BrokenLink, LacksBacklog}
	// comparedReasons are the reasons that compare a node's configuration or log with those of the
	// others. They are no shared faults, and leading does not cause them, so a node is fit as soon as
	// they end.
	comparedReasons = []Reason{NoConfiguration, RulesDiffer, RemoteWriteDiffers, LacksBacklog}
)

// Policy holds a node's conditions and the history of its transfers. The zero value is ready to
// use. Safe for concurrent use.
// The history is kept only in memory, so a restart ends a hold.
type Policy struct {
	mu      sync.Mutex // Protects the fields below.
	current map[Reason]Observation
	history map[Reason]history
}

// history is the past of one reason.
type history struct {
	transferred time.Time // When the reason last caused a transfer.
	unfitUntil  time.Time
	hold        time.Duration // The length of the latest hold.
	holdEnd     time.Time
}

// Observe takes the latest results of the node's health checks.
func (p *Policy) Observe(observations map[Reason]Observation) {
	p.mu.Lock()
	defer p.mu.Unlock()
	latest := make(map[Reason]Observation, len(Ranked))
	for _, reason := range Ranked {
		o := observations[reason]
		if o.CanLead {
			o.State = Healthy
		}
		wasUnfit := isUnfit(p.current[reason])
		if wasUnfit && isUnfit(o) {
			o.Since = p.current[reason].Since // A transfer may change the state, but ends no condition.
		}
		if wasUnfit && !isUnfit(o) && !slices.Contains(comparedReasons, reason) {
			p.setHistory(reason, p.history[reason].afterRecovery(reason, p.current[reason].Since))
		}
		latest[reason] = o
	}
	p.current = latest
}

func isUnfit(o Observation) bool { return o.State == Degraded || o.FailsAsLeader }

// afterRecovery returns h updated for a condition that began at onset and has just ended.
func (h history) afterRecovery(reason Reason, onset time.Time) history {
	now := time.Now()
	h.unfitUntil = now.Add(recoveryTime)
	causedTransfer := h.transferred.After(onset)
	mayComeFromLeading := now.Sub(h.transferred) <= leaderOnlyWithin
	if !causedTransfer || !mayComeFromLeading && reason != BrokenLink {
		return h
	}
	isRepeat := onset.Sub(h.holdEnd) <= forgetAfter
	if !isRepeat {
		h.hold = 0
	}
	if isRepeat || mayComeFromLeading {
		h.hold = min(max(2*h.hold, minHold), maxHold)
	}
	h.holdEnd = now.Add(h.hold)
	return h
}

func (p *Policy) setHistory(reason Reason, h history) {
	if p.history == nil {
		p.history = make(map[Reason]history)
	}
	p.history[reason] = h
}

// Report returns the node's Report, without the measurements.
func (p *Policy) Report() Fitness {
	p.mu.Lock()
	defer p.mu.Unlock()
	var r Fitness
	now := time.Now()
	for _, reason := range Ranked {
		switch own, h := p.current[reason], p.history[reason]; {
		case isUnfit(own), now.Before(h.unfitUntil), now.Before(h.holdEnd):
			r.Unfit = append(r.Unfit, reason)
		case own.State == Healthy:
			r.Healthy = append(r.Healthy, reason)
		}
	}
	return r
}

// Fitter returns the reason for which this node, the leader, should transfer its leadership to the
// voter with the given report. ok is false unless that voter is strictly fitter.
func (p *Policy) Fitter(theirs Fitness) (_ Reason, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, reason := range Ranked {
		lasting := p.callsForTransfer(reason)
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
func (p *Policy) callsForTransfer(reason Reason) bool {
	own, persistence := p.current[reason], Persistence
	if slices.Contains(urgentReasons, reason) {
		persistence = urgentPersistence
	}
	return own.State == Degraded && time.Since(own.Since) >= persistence
}

// Transferring records that this node is about to transfer its leadership for the given reason. It is
// called in advance because a transfer that times out may still succeed.
func (p *Policy) Transferring(reason Reason) {
	p.mu.Lock()
	defer p.mu.Unlock()
	h := p.history[reason]
	h.transferred = time.Now()
	p.setHistory(reason, h)
}
