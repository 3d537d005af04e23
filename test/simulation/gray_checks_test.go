// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"

	"github.com/deucaliondb/deucalion/cluster/health"
)

const (
	// grayRecoveryTime is the time within which work must move away from a faulty node.
	grayRecoveryTime = 30 * time.Second
	// maxScrapeGap is the longest time between two samples of a target, except during that time.
	maxScrapeGap = scrapeInterval*3/2 + maxScrapeDelay
	// deliveryTime is the time within which the Alertmanager must have the result of a rule
	// evaluation, and the remote_write endpoint that of a scrape.
	deliveryTime = 5 * time.Second
	// resendDelay is the time after which an unchanged alert is sent again.
	resendDelay = time.Minute
)

// failf reports a violated invariant.
func (p *phase) failf(format string, args ...any) {
	p.Helper()
	p.Errorf("%s (%s; leader was %s): %s", p.plannedPhase, p.nodes, p.leader.id, fmt.Sprintf(format, args...))
}

// offset formats t relative to the start of the fault.
func (p *phase) offset(t time.Time) string {
	return fmt.Sprintf("%+.1fs", t.Sub(p.start).Seconds())
}

// recovered returns the time by which the cluster must work around the fault.
func (p *phase) recovered() time.Time { return p.start.Add(grayRecoveryTime) }

// unreachable reports whether no node can use s during the fault.
func (p *phase) unreachable(s service) bool { return p.scope == onAll && p.blocks == s }

// commitDelay returns the time that slow disks on all nodes add to a commit. On the leader and then on
// a follower, an entry waits for the running fsync and for its own.
func (p *phase) commitDelay() time.Duration {
	if p.scope == onAll && p.reason == health.SlowFsync {
		return 4 * slowestFsync
	}
	return 0
}

func (p *phase) faultFree() bool { return p.name == noFault.name }

// checkHandover checks that an unfit node does not lead.
func (p *phase) checkHandover() {
	if p.unfit && p.scope == onLeader && p.leader.running.Load().cluster.Roster.IsLeader() {
		p.failf("%s still leads after %s", p.leader.id, grayRecoveryTime)
	}
}

// checkAvailability checks that the healthy nodes accept writes and linearizable reads, from now
// until the given time.
func (p *phase) checkAvailability(until time.Time) {
	defer func() { time.Sleep(time.Until(until)) }()
	for time.Now().Before(until) {
		for i, m := range p.healthy {
			r := &register{number: i, base: time.Now().UnixMilli()}
			err := m.use(func(node *process) error {
				ctx, cancel := context.WithTimeout(p.Context(), clientTimeout)
				defer cancel()
				if err := node.append(ctx, r, 1); err != nil {
					return err
				}
				return node.catchUp(ctx)
			})
			if err != nil {
				p.failf("healthy node %s is unavailable at %s: %v", m.id, p.offset(time.Now()), err)
				return
			}
		}
		time.Sleep(5 * time.Second)
	}
}

// checkDegraded checks that operators see the fault, and on the right node.
func (p *phase) checkDegraded() {
	if !p.network {
		for _, m := range p.healthy {
			if reasons := degradedReasons(m); len(reasons) > 0 {
				p.failf("healthy node %s reports that it is degraded: %v", m.id, reasons)
			}
		}
	}
	// Only the leader sends, so a follower cannot know that it would fail.
	idle := p.scope == onFollower && (p.blocks == alertmanager || p.blocks == remoteStore)
	if p.reason == "" || p.scope == onAll || idle {
		return
	}
	if reasons := degradedReasons(p.faulty[0]); !slices.Contains(reasons, p.reason) {
		p.failf("%s reports the degraded conditions %v, want %s", p.faulty[0].id, reasons, p.reason)
	}
}

// awaitNotDegraded waits until the nodes have noticed the repair and taken their work back.
func (p *phase) awaitNotDegraded() {
	for _, m := range p.machines {
		for ; len(degradedReasons(m)) > 0; time.Sleep(5 * time.Second) {
			if time.Since(p.repaired) > recoveryTimeout {
				p.failf("%s is still degraded %s after the repair: %v", m.id, recoveryTimeout, degradedReasons(m))
				return
			}
		}
	}
}

func degradedReasons(m *machine) (out []health.Reason) {
	for _, s := range m.running.Load().series("deucalion_node_degraded") {
		if s.GetGauge().GetValue() == 1 {
			out = append(out, health.Reason(s.GetLabel()[0].GetValue()))
		}
	}
	return out
}

// targetMoves returns how often a node has taken over a target since its last start.
func (g *grayRun) targetMoves() (n float64) {
	for _, m := range g.machines {
		for _, s := range m.running.Load().series("deucalion_scrape_shard_moves_total") {
			if s.GetLabel()[0].GetValue() == "in" {
				n += s.GetCounter().GetValue()
			}
		}
	}
	return n
}

// checkElections checks that leadership has not flapped.
func (p *phase) checkElections() {
	p.mu.Lock()
	defer p.mu.Unlock()
	var changes []string
	for _, e := range p.elections {
		if e.at.After(p.start) {
			changes = append(changes, e.leader.id+" at "+p.offset(e.at))
		}
	}
	if len(changes) > p.maxTransfers {
		p.failf("leadership changed %d times, want at most %d: %s", len(changes), p.maxTransfers, strings.Join(changes, ", "))
	} else if len(changes) > 0 {
		p.Logf("new leader %s", changes[0])
	}
}

// checkStoredSamples checks the scraped and recorded series, and their copies at the remote_write
// endpoint.
func (p *phase) checkStoredSamples() {
	var stored map[string][]sample
	err := p.machines[0].use(func(node *process) (err error) {
		ctx, cancel := context.WithTimeout(p.Context(), clientTimeout)
		defer cancel()
		if err := node.catchUp(ctx); err != nil {
			return err
		}
		stored, err = samplesOf(ctx, node.fsm, p.start.Add(-maxScrapeGap).UnixMilli(), p.end.UnixMilli(),
			labels.MustNewMatcher(labels.MatchRegexp, "__name__", "incident|up|tick"))
		return err
	})
	if err != nil {
		p.failf("read the samples: %v", err)
		return
	}
	times := func(ls ...string) (out []time.Time) {
		for _, s := range stored[labels.FromStrings(ls...).String()] {
			if !value.IsStaleNaN(s.v) {
				out = append(out, time.UnixMilli(s.t))
			}
		}
		return out
	}
	p.checkGaps("the recording rule", times("__name__", "tick"))
	p.services.mu.Lock()
	defer p.services.mu.Unlock()
	for _, target := range grayTargetAddresses() {
		scrapes := times("__name__", "up", "job", "gray", "instance", target)
		successes := times("__name__", "incident", "job", "gray", "instance", target)
		if p.unreachable(scrapeTargets) {
			p.checkGaps(`the series "up" of target `+target, scrapes)
		} else {
			p.checkGaps("target "+target, successes)
		}
		p.checkScrapeCount(target, scrapes)
		p.checkRemoteWrite(target, successes)
	}
}

// checkGaps checks that a series has no gap longer than maxScrapeGap, unless the gap ends with the
// first interval after the recovery time.
func (p *phase) checkGaps(what string, times []time.Time) {
	last := p.start.Add(-maxScrapeGap)
	for _, t := range append(slices.Clip(times), p.end) {
		excused := !p.seamless && p.scope != onAll && !t.After(p.recovered().Add(scrapeInterval))
		if gap := t.Sub(last); gap > maxScrapeGap && !excused {
			p.failf("%s has no sample for %s, from %s to %s", what, gap, p.offset(last), p.offset(t))
			return
		}
		last = t
	}
}

// checkScrapeCount checks that a target has no duplicate samples, and one request per interval. A
// faulty node may add a lost scrape or two failed trials, and one that is cut off may be an island.
func (p *phase) checkScrapeCount(target string, stored []time.Time) {
	during := func(times []time.Time) (n int) {
		for _, t := range times {
			if t.After(p.start) && !t.After(p.end) {
				n++
			}
		}
		return n
	}
	intervals := int(p.end.Sub(p.start)/scrapeInterval) + 1
	if n := during(stored); n > intervals {
		p.failf("target %s has %d samples in %d intervals", target, n, intervals)
	}
	limit := intervals + 2
	if p.scope == onCluster || p.scope == onAll {
		limit = during(stored)
	} else if p.network {
		limit = 2 * intervals
	}
	// The sample of a request that arrives just after the start can have a timestamp before it.
	// delayedAppendable can move that of a request just before the end past it.
	const maxLatency = 250 * time.Millisecond
	requests := slices.DeleteFunc(slices.Clone(p.services.scrapes[target]), func(t time.Time) bool {
		return t.Sub(p.start) < maxLatency || p.end.Sub(t) < maxScrapeDelay
	})
	if n := during(requests); n > limit {
		p.failf("target %s got %d requests in %d intervals, want at most %d; requests: %v; samples: %v",
			target, n, intervals, limit, requests, stored)
	}
}

// checkRemoteWrite checks that the remote_write endpoint has received the samples of a target.
func (p *phase) checkRemoteWrite(target string, stored []time.Time) {
	for _, t := range stored {
		due := latest(t, p.recovered()).Add(deliveryTime + p.commitDelay())
		if p.unreachable(remoteStore) || t.Before(p.start) || due.After(p.end) {
			continue
		}
		switch received := p.services.written[targetSample{target, t.UnixMilli()}]; {
		case len(received) == 0:
			p.failf("remote_write lost the sample of target %s at %s", target, p.offset(t))
		case received[0].After(due):
			p.failf("remote_write delivered the sample of target %s at %s only at %s", target, p.offset(t), p.offset(received[0]))
		case len(received) > 1 && p.faultFree():
			p.failf("remote_write sent the sample of target %s at %s %d times", target, p.offset(t), len(received))
		default:
			continue
		}
		return
	}
}

// checkNotifications checks that every alert was delivered in time, and that none was invented.
func (p *phase) checkNotifications() {
	p.services.mu.Lock()
	defer p.services.mu.Unlock()
	all := p.services.notifications
	p.checkStandingAlert(all)
	if p.faultFree() {
		p.checkNoRepeats(all)
	}
	if p.unreachable(alertmanager) || p.unreachable(scrapeTargets) {
		return
	}
	for number := incidentAt(p.start) + 1; ; number++ {
		// The incident has to be scraped first, and then the rule has to be evaluated.
		due := latest(incidentStart(number).Add(scrapeInterval), p.recovered()).Add(scrapeInterval + deliveryTime)
		if due.After(p.end) {
			return
		}
		for _, want := range []struct {
			number   int
			resolved bool
		}{{number, false}, {number - 1, true}} {
			i := slices.IndexFunc(all, func(n notification) bool { return n.isIncident(want.number) && n.resolved() == want.resolved })
			what := fmt.Sprintf("the notification of %s (incident %d, resolved: %t)", p.offset(incidentStart(number)), want.number, want.resolved)
			if i < 0 {
				p.failf("%s was never delivered", what)
			} else if all[i].received.After(due) {
				p.failf("%s was delivered at %s, want by %s", what, p.offset(all[i].received), p.offset(due))
			}
		}
	}
}

// checkStandingAlert checks that the alert whose condition always holds has kept its state, and was
// resent regularly.
func (p *phase) checkStandingAlert(all []notification) {
	var last notification
	for _, n := range all {
		if n.Labels.Alertname != "Standing" {
			continue
		}
		switch {
		case n.received.Before(p.start):
		case n.resolved():
			p.failf("the standing alert was resolved at %s", p.offset(n.received))
		case !n.StartsAt.Equal(last.StartsAt):
			p.failf("the standing alert lost its state and started again at %s", p.offset(n.StartsAt))
		}
		last = n
	}
	if !p.unreachable(alertmanager) && last.received.Before(p.end.Add(-resendDelay-2*scrapeInterval)) {
		p.failf("the standing alert was last delivered at %s", p.offset(last.received))
	}
}

// checkNoRepeats checks that no notification was repeated before the resend delay had passed.
func (p *phase) checkNoRepeats(all []notification) {
	last := map[string]time.Time{}
	for _, n := range all {
		key := fmt.Sprintf("%v (resolved: %t)", n.Labels, n.resolved())
		if since := n.received.Sub(last[key]); n.received.After(p.start) && since < resendDelay-time.Second {
			p.failf("alert %s was sent again after %s, at %s", key, since, p.offset(n.received))
		}
		last[key] = n.received
	}
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
