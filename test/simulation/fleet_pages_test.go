// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"fmt"
	"slices"
	"strconv"
	"time"
)

// This file compares the notifications with the times at which the conditions of the alerts held.

const (
	// expiryTime is how long Alertmanager keeps an alert that is no longer sent to it.
	expiryTime = 4 * resendDelay
	// catchUpTime is how long after an outage the sender and the merge may still be behind.
	catchUpTime = 2 * time.Minute
	// resumeTime is how long after an outage the rules on pushed series may take to run again.
	resumeTime = 30*time.Second + scrapeInterval
	// unresolvedTime is how long after an outage an older alert is not resolved.
	unresolvedTime = 2 * time.Minute
)

// page is a period in which Alertmanager has an alert as firing.
type page struct {
	period
	startsAt time.Time // The latest start that a notification has claimed.
}

// pagesOf merges the notifications of an alert as Alertmanager does.
func pagesOf(notifications []fleetNotification) (pages []page) {
	for _, n := range notifications {
		resolved := !n.EndsAt.After(n.received)
		if len(pages) == 0 || !pages[len(pages)-1].contains(n.received) {
			if !resolved {
				pages = append(pages, page{period{n.received, n.EndsAt}, n.StartsAt})
			}
			continue
		}
		last := &pages[len(pages)-1]
		if resolved {
			last.to = n.received
		} else {
			last.to, last.startsAt = latest(last.to, n.EndsAt), latest(last.startsAt, n.StartsAt)
		}
	}
	return pages
}

// checkPushedAlerts checks the alerts of a sender that never stops.
func (f *fleet) checkPushedAlerts() {
	excused := func(at time.Time) bool { return !f.guaranteed(at.Add(-catchUpTime), at) }
	for _, name := range []string{"PushesAbsent", "PushesUnrecorded"} {
		for _, p := range pagesOf(f.alerts[fleetAlert{name, senderInstance, ""}]) {
			if !excused(p.startsAt) {
				f.finding(name, "false alert %s from %s", name, p.period)
			}
		}
	}
	for _, p := range pagesOf(f.alerts[fleetAlert{"Pushing", senderInstance, ""}]) {
		if p.to.Before(time.Now()) && !excused(p.to) && !excused(p.to.Add(-expiryTime)) || !excused(p.startsAt) {
			f.finding("Pushing", "alert Pushing ended or started over: it fired from %s, last with the start %s", p.period, clockTime(p.startsAt))
		}
	}
}

// cause is when the condition of an alert holds, for a Prometheus that no fault disturbs.
type cause struct {
	period
	hold  time.Duration // The rule's "for".
	delay time.Duration // How long the nodes may take to notice each end of the period.
}

// causes returns the causes of all alerts that must fire around the outage.
func (f *fleet) causes() map[fleetAlert]cause {
	// A change waits for a scrape and an evaluation. The loss of the quorum adds to that.
	const extra = scrapeInterval + islandAfter + scrapeInterval
	always := period{f.start.Add(fleetSettleTime), forever}
	pushedAlarmDelay := f.outage.rejoined.Add(resumeTime).Sub(f.pushedAlarm.from)
	causes := map[fleetAlert]cause{
		{"Pushing", senderInstance, ""}:     {always, scrapeInterval, extra},
		{"PushedAlarm", senderInstance, ""}: {f.pushedAlarm, 0, pushedAlarmDelay},
	}
	for instance, e := range f.exporters {
		if !e.isFrequent() {
			continue
		}
		delay := e.interval + min(e.takes, e.timeout) + extra
		add := func(name string, p period, hold time.Duration) {
			if p.to.After(p.from) {
				causes[fleetAlert{name, instance, ""}] = cause{p, hold, delay}
			}
		}
		down := e.down
		if e.dead {
			down = period{f.start, forever}
		}
		up := period{f.start, down.from} // An exporter either dies or starts.
		if !down.from.After(f.start) {
			up = period{latest(down.to, f.start), forever}
		}
		add("Down", down, 0)
		add("Standing", up, scrapeInterval)
		add("Alarm", e.alarm, 2*scrapeInterval)
		if e.name == changingJob {
			add("Empty", down, 0)
			add("Mixed", down, 0)
		}
	}
	for at := f.start.Add(-fleetIncidentLength); at.Before(time.Now()); at = at.Add(time.Minute) {
		alert := fleetAlert{"Incident", "fast/0", strconv.FormatInt(at.Unix(), 10)}
		causes[alert] = cause{period{latest(at, f.start), at.Add(fleetIncidentLength)}, time.Minute, scrapeInterval + extra}
	}
	return causes
}

// checkPages requires that each alert fires without interruption while its cause lasts, and at no
// other time. It ignores the time before the outage, and the alerts that checkPushedAlerts covers.
func (f *fleet) checkPages() {
	causes := f.causes()
	for alert, c := range causes {
		if !f.outage.congests(f.exporters[alert.Instance]) {
			f.checkFiring(alert, c)
		}
	}
	for alert, notifications := range f.alerts {
		e := f.exporters[alert.Instance]
		if f.outage.congests(e) || e == nil && alert.Alertname != "PushedAlarm" {
			continue
		}
		c, hasCause := causes[alert]
		for _, p := range pagesOf(notifications) {
			// An island leaves the resolution of an older alert to Alertmanager's timeout.
			isTrue := hasCause && !p.from.Before(c.from) && p.from.Before(c.to.Add(c.delay)) && p.to.Before(c.to.Add(c.delay+expiryTime))
			switch {
			case isTrue, p.from.Before(f.outage.from):
			case !f.outage.excusesAlerts(e) || !f.outage.hides(e, period{p.from, p.from}):
				f.finding(alert.Alertname, "false alert %v from %s", alert, p.period)
			case p.to.After(f.outage.rejoined.Add(resolveTime)):
				f.finding(alert.Alertname, "alert %v from %s was not resolved when the node returned at %s", alert, p.period, clockTime(f.outage.rejoined))
			}
		}
	}
}

// resolveTime is the time to correct an alert about a target that a node could not reach: the merge
// after the node has rejoined, and one evaluation. It is far below expiryTime.
const resolveTime = slowestScrape + scrapeInterval

func (f *fleet) checkFiring(alert fleetAlert, c cause) {
	e := f.exporters[alert.Instance]
	due := c.from.Add(c.hold + c.delay)
	if alert.Alertname == "Standing" && f.outage.excusesAlerts(e) {
		due = f.outage.rejoined.Add(resolveTime) // The nodes that do not reach the target resolve it.
	}
	if alert.Alertname == "Pushing" && f.outage.allAlone {
		due = f.outage.rejoined.Add(resumeTime) // No island knows that it may renew the paused alert.
	}
	must := period{latest(due, f.outage.from), slices.MinFunc([]time.Time{c.to, time.Now()}, time.Time.Compare)}
	if !must.to.After(must.from) {
		return
	}
	pages := pagesOf(f.alerts[alert])
	covers := func(p page) bool {
		return !p.from.After(must.from) && !p.to.Before(must.to) && !p.startsAt.After(must.from)
	}
	if !slices.ContainsFunc(pages, covers) {
		f.finding(alert.Alertname, "alert %v must fire from %s without starting over, but fired: %v", alert, must, pages)
	}
}

func (p page) String() string { return fmt.Sprintf("%s (start %s)", p.period, clockTime(p.startsAt)) }
