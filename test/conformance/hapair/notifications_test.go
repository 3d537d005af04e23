// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package hapair

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"
)

// deliveryTime covers an evaluation, Alertmanager's group_interval and the webhook request.
const deliveryTime = 5 * time.Second

// resolutionTime is the time after a machine's return in which its false alerts must be resolved,
// instead of expiring: one scrape at the default interval and timeout, and one evaluation.
const resolutionTime = longInterval + 10*time.Second + shortInterval + deliveryTime

// An event is a change of an alert, as in Alertmanager's webhook.
type event struct {
	Status string
	Labels struct{ Alertname, Instance, Every, Expect string }
}

// A notification is one Alertmanager's report of an event.
type notification struct {
	event
	request
}

func (n notification) String() string { return fmt.Sprintf("%v from %s", n.event, n.request) }

// A pager records the notifications of all Alertmanagers of a deployment.
type pager struct {
	mu       sync.Mutex
	received []notification
}

func (p *pager) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var body struct{ Alerts []event }
	if err := json.NewDecoder(r.Body).Decode(&body); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range body.Alerts {
		p.received = append(p.received, notification{e, request{at: time.Now(), from: remoteIP(r)}})
	}
}

func (p *pager) notifications() []notification {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.received)
}

// notificationCounts counts events, however many Alertmanagers reported each, as a pager would.
type notificationCounts struct {
	wrong, missing, late int
	longestDelay         time.Duration
}

// An expectation is an event that an incident must cause.
type expectation struct {
	event
	earliest time.Time     // Before this, the event is false.
	due      time.Time     // The evaluation that causes it without a fault.
	mayDelay time.Duration // What the fault may add.
}

// countNotifications calls report for each violation of the invariant for alerts.
func (r *trial) countNotifications(t *testing.T, report func(string, ...any)) notificationCounts {
	var c notificationCounts
	expected := r.expectations(t)
	received := r.pager.notifications()
	for _, name := range []string{"Watchdog", "DeadTarget", "MachineLoad"} {
		if !slices.ContainsFunc(received, func(n notification) bool { return n.Labels.Alertname == name }) {
			t.Errorf("%s never fired, so the test cannot see it resolve", name)
		}
	}

	wrong := map[event]bool{}
	for _, n := range received {
		if n.at.Before(r.faultAt) || !r.isFalse(n, expected) {
			continue
		}
		wrong[n.event] = true
		delay, resolved := r.resolutionDelay(n, received)
		switch {
		case !r.isAboutCut(n):
			report("False notification: %s", n)
		case !resolved:
			report("Never resolved: %s", n)
		case delay > resolutionTime:
			report("Resolved only %s after the machine returned: %s", delay, n)
		default:
			t.Logf("False notification about unreachable targets, resolved %s after the return: %s", delay, n)
		}
	}
	c.wrong = len(wrong)

	for _, e := range expected {
		at, ok := r.arrival(e, received)
		if !ok {
			c.missing++
			report("Missing notification: %v, due at %s", e.event, clock(e.due))
			continue
		}
		delay := at.Sub(e.due)
		if delay > deliveryTime {
			c.late++
			c.longestDelay = max(c.longestDelay, delay)
			t.Logf("%v was due at %s, and came at %s", e.event, clock(e.due), clock(at))
		}
		if delay > deliveryTime+e.mayDelay {
			report("Late notification: %v by %s, but only %s is allowed", e.event, delay, e.mayDelay)
		}
	}
	return c
}

// isAboutCut reports whether n is about targets that a machine could not reach. A machine that is
// alone cannot tell that it is not the last survivor, so it reports those to its own Alertmanager.
// The table shows this documented limit.
func (r *trial) isAboutCut(n notification) bool {
	if r.split != "" && n.isAboutSite() {
		return true
	}
	alone := n.from == r.unplugged || n.from == r.split
	return alone && n.Labels.Alertname == "TargetDown"
}

func (e event) isAboutSite() bool {
	isDown := e.Labels.Alertname == "TargetDown" && slices.Contains(siteJob.instances(), e.Labels.Instance)
	return isDown || e.Labels.Alertname == "SiteGone"
}

// resolutionDelay returns how long after the machine's return the Alertmanager of n has resolved it.
func (r *trial) resolutionDelay(n notification, received []notification) (_ time.Duration, resolved bool) {
	var returned time.Time
	for _, s := range r.isolated {
		returned = s.end
	}
	i := slices.IndexFunc(received, func(later notification) bool {
		return later.Status == "resolved" && later.Labels == n.Labels && later.from == n.from && !later.at.Before(n.at)
	})
	if i < 0 {
		return 0, false
	}
	return received[i].at.Sub(returned), true
}

func (r *trial) isFalse(n notification, expected []expectation) bool {
	if n.Labels.Expect == "always" {
		return n.Status == "resolved"
	}
	for _, e := range expected {
		if e.event == n.event {
			return n.at.Before(e.earliest)
		}
	}
	if n.isAboutSite() && !r.siteDown.start.IsZero() {
		return false
	}
	for m := range r.stopped {
		// Only this fault lasts long enough for a cluster to report the machine.
		if r.quorumLost && n.Labels.Alertname == "MachineDown" && n.Labels.Instance == m.localInstance() {
			return false
		}
	}
	return n.Status == "firing"
}

// arrival returns when both the central Alertmanager and one at localhost had reported the event,
// because either kind can be the only one that a user has.
func (r *trial) arrival(e expectation, received []notification) (time.Time, bool) {
	var central, local bool
	for _, n := range received {
		if n.event != e.event || n.at.Before(e.earliest) {
			continue
		}
		if n.from == r.central.Addr {
			central = true
		} else {
			local = true
		}
		if central && local {
			return n.at, true
		}
	}
	return time.Time{}, false
}

func (r *trial) expectations(t *testing.T) []expectation {
	var expected []expectation
	for _, interval := range groupIntervals {
		for _, i := range incidents {
			firing := event{Status: "firing"}
			firing.Labels.Alertname = i.name
			firing.Labels.Instance = causesJob.instances()[0]
			firing.Labels.Every = interval.String()
			resolved := event{Status: "resolved", Labels: firing.Labels}

			cause := i.cause(r.faultAt)
			// A scrape's timestamp precedes its request.
			earliest := cause.start.Add(i.hold - reactionTime)
			due := r.firstEvaluation(t, cause.start, interval).Add(i.hold)
			expected = append(expected,
				expectation{event: firing, earliest: earliest, due: due, mayDelay: r.allowedDelay(i, interval)},
				expectation{event: resolved, earliest: cause.end, due: r.firstEvaluation(t, cause.end, interval)},
			)
		}
	}
	if !r.siteDown.start.IsZero() {
		expected = append(expected, r.siteExpectations(t)...)
	}
	return expected
}

// siteExpectations returns the events of the alert that needs the stale markers of all of siteJob.
func (r *trial) siteExpectations(t *testing.T) []expectation {
	// This alert of the same group gives the schedule, because SiteGone may never have fired.
	const alwaysFiring = `ALERTS{alertname="DeadTarget",job="dead-15s"}`
	due := func(change time.Time) time.Time {
		var times []time.Time
		for _, m := range r.replicas() {
			evaluations := scheduleOf(m.samples(t, alwaysFiring), shortInterval)
			for _, instance := range siteJob.instances() {
				scraped := scheduleOf(m.up(t, instance), siteJob.interval).next(change)
				times = append(times, evaluations.next(scraped.Add(reactionTime)))
			}
		}
		return slices.MaxFunc(times, time.Time.Compare)
	}
	firing := event{Status: "firing"}
	firing.Labels.Alertname = "SiteGone"
	resolved := event{Status: "resolved", Labels: firing.Labels}
	return []expectation{
		{event: firing, earliest: r.siteDown.start, due: due(r.siteDown.start), mayDelay: islandAfter + shortInterval},
		{event: resolved, earliest: r.siteDown.end, due: due(r.siteDown.end), mayDelay: shortInterval},
	}
}

// allowedDelay returns how long the fault may delay an incident's alert in a rule group.
func (d disruption) allowedDelay(i incident, interval time.Duration) time.Duration {
	switch {
	case d.quorumLost:
		return islandAfter + interval
	case len(d.stopped) == 0:
		return 0
	case i.begins < 0:
		return d.detection + reactionTime // The alert is already pending, and keeps its start.
	default:
		return interval // A late sample can miss one evaluation.
	}
}

// firstEvaluation returns when the schedules let a rule group see a change of a cause. For a pair,
// that is the later of its servers.
func (r *trial) firstEvaluation(t *testing.T, change time.Time, interval time.Duration) time.Time {
	watchdog := fmt.Sprintf(`ALERTS{alertname="Watchdog",every=%q}`, interval)
	var times []time.Time
	for _, m := range r.replicas() {
		scrapes := scheduleOf(m.up(t, causesJob.instances()[0]), causesJob.interval)
		evaluations := scheduleOf(m.samples(t, watchdog), interval)
		committed := scrapes.next(change).Add(reactionTime)
		times = append(times, evaluations.next(committed))
	}
	return slices.MaxFunc(times, time.Time.Compare)
}
