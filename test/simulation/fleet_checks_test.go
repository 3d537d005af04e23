// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
)

// This file checks the guarantees for scrapes and alerts in docs/background/guarantees.md. Which of
// them apply at a time depends only on the faults that the scenario has declared.

// fleetSettleTime is how long a fault counts after its repair.
const fleetSettleTime = 30 * time.Second

// severity orders faults by the guarantees that they suspend.
type severity int

const (
	undisturbed severity = iota
	singleFault          // One node has stopped, crashed or is cut off.
	noQuorum             // A majority is down, and the other nodes work.
	arbitrary            // Any other fault, or several at once.
)

type fleetFault struct {
	from, to time.Time
	severity severity
	machine  *machine // Nil if all nodes may be affected.
	survivor *machine // See declareQuorumLoss.
}

func (x fleetFault) overlaps(from, to time.Time) bool { return !x.from.After(to) && !x.to.Before(from) }

// declare records a fault that has just been repaired. f may be nil.
func (f *fleet) declare(from time.Time, s severity, m *machine) {
	if f == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.expected = nil
	if n := len(f.faults); n > 0 && f.faults[n-1].to.After(from) {
		s, m = arbitrary, nil
	}
	f.faults = append(f.faults, fleetFault{from: from, to: time.Now().Add(fleetSettleTime), severity: s, machine: m})
}

// declareQuorumLoss is like declare, and also requires a sample for each request of the survivor.
func (f *fleet) declareQuorumLoss(from time.Time, survivor *machine) {
	f.declare(from, noQuorum, nil)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.faults[len(f.faults)-1].survivor = survivor
}

// expect declares the faults of a scenario that has no phases. They last from now until its last repair.
// A call of declare or expect replaces that.
func (f *fleet) expect(s severity) { f.expected = &fleetFault{from: time.Now(), severity: s} }

// worst returns the most severe fault of a period. The formation of the cluster counts as one.
func (f *fleet) worst(from, to time.Time) (worst severity) {
	if from.Before(f.start.Add(fleetSettleTime)) {
		return arbitrary
	}
	for _, x := range f.faults {
		if x.overlaps(from, to) {
			worst = max(worst, x.severity)
		}
	}
	return worst
}

// check asserts the guarantees, and removes the series of the fleet from stored. f may be nil.
func (f *fleet) check(stored map[string][]sample) {
	if f == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if x := f.expected; x != nil {
		x.to = time.Now()
		if f.w.repairedAt.After(x.from) {
			x.to = f.w.repairedAt.Add(fleetSettleTime)
		}
		f.faults = []fleetFault{*x}
	}
	var intervals [arbitrary + 1]int
	for instance, e := range f.exporters {
		var up []sample
		for _, class := range []string{"frequent", "rare"} {
			up = append(up, stored[labels.FromStrings("__name__", "up", "fleet", class, "instance", instance, "job", e.name).String()]...)
		}
		// A late scrape may wait for the request that it replaces, and then needs its own time.
		completion := 2*e.timeout + 10*time.Second
		for due := f.start.Truncate(e.interval).Add(e.offset); time.Since(due) > completion; due = due.Add(e.interval) {
			worst := f.worst(due, due.Add(completion))
			intervals[worst]++
			f.checkRequests(instance, e, due)
			f.checkSample(instance, e, due, up, worst)
		}
		if e.isFrequent() && f.outage == nil { // See checkPages for an outage.
			f.checkSteadyAlerts(instance, e)
		}
	}
	f.checkIncidents()
	f.compareWithReference(stored)
	f.w.Logf("fleet: %v intervals with no fault, one faulty node, no quorum, and other faults", intervals)
	maps.DeleteFunc(stored, func(key string, _ []sample) bool { return strings.Contains(key, `fleet="`) })
}

func clockTime(t time.Time) string { return t.UTC().Format("15:04:05.000") }

func (r fleetRequest) String() string { return r.ip + " at " + clockTime(r.at) }

func (f *fleet) fromFaultyNode(e *exporter, r fleetRequest) bool {
	committed := r.at.Add(min(e.takes, e.timeout) + 2*time.Second)
	return slices.ContainsFunc(f.faults, func(x fleetFault) bool {
		return x.overlaps(r.at, committed) && (x.machine == nil || x.machine.ip == r.ip)
	})
}

// checkRequests allows one request per interval, besides those of nodes that stop, fail or are islands.
func (f *fleet) checkRequests(instance string, e *exporter, due time.Time) {
	var regular []fleetRequest
	for _, r := range e.requests {
		if !r.at.Before(due) && r.at.Sub(due) < e.interval && !f.fromFaultyNode(e, r) {
			regular = append(regular, r)
		}
	}
	if len(regular) > 1 {
		f.w.Errorf("%s got several requests in the interval from %s: %v", instance, clockTime(due), regular)
	}
}

// checkSample requires one sample per interval, with the true health of the target. No fault
// excuses a second one, unless a slow scrape can commit after the merge.
func (f *fleet) checkSample(instance string, e *exporter, due time.Time, up []sample, worst severity) {
	var got []float64
	for _, s := range up {
		if s.t >= due.UnixMilli() && s.t < due.Add(e.interval).UnixMilli() {
			got = append(got, s.v)
		}
	}
	// If a late scrape is interrupted in turn, its interval may be over.
	noTimeLeft := func(r fleetRequest) bool {
		left := due.Add(e.interval).Sub(r.at)
		return left > 0 && left < e.takes && f.fromFaultyNode(e, r)
	}
	if len(got) == 0 && slices.ContainsFunc(e.requests, noTimeLeft) {
		return
	}
	want := []float64{1}
	if e.isDown(due) {
		want[0] = 0
	}
	duplicate := len(got) > 1 && e.takes == 0
	wrong := !slices.Equal(got, want) && worst <= singleFault && !f.mayBeCongested(e, due)
	lost := len(got) == 0 && worst == noQuorum && !e.dead && f.scrapedBySurvivor(e, due)
	if duplicate || wrong || lost {
		near := slices.DeleteFunc(slices.Clone(e.requests), func(r fleetRequest) bool { return r.at.Sub(due).Abs() > 2*e.interval })
		f.w.Errorf("%s has up = %v in the interval from %s, want %v; requests: %v", instance, got, clockTime(due), want, near)
	}
}

// scrapedBySurvivor reports whether the survivor of a quorum loss has scraped e in the interval.
func (f *fleet) scrapedBySurvivor(e *exporter, due time.Time) bool {
	return slices.ContainsFunc(e.requests, func(r fleetRequest) bool {
		inInterval := !r.at.Before(due) && r.at.Sub(due) < e.interval
		return inInterval && slices.ContainsFunc(f.faults, func(x fleetFault) bool {
			return x.survivor != nil && x.survivor.ip == r.ip && x.overlaps(r.at, r.at.Add(e.takes))
		})
	})
}

// mayBeCongested reports whether a serial exporter may still be working off the requests of several
// islands, which together ask for more than it can serve.
func (f *fleet) mayBeCongested(e *exporter, at time.Time) bool {
	return e.serial && slices.ContainsFunc(e.requests, func(r fleetRequest) bool {
		return r.at.Sub(at).Abs() < time.Minute && f.worst(r.busySince, r.at) == arbitrary
	})
}

// checkSteadyAlerts checks the alerts of an exporter whose state never changes.
func (f *fleet) checkSteadyAlerts(instance string, e *exporter) {
	excused := func(at time.Time) bool {
		return f.worst(at.Add(-2*time.Minute), at) == arbitrary || f.mayBeCongested(e, at)
	}
	always, never := fleetAlert{"Standing", instance, ""}, fleetAlert{"Down", instance, ""}
	if e.dead {
		always, never = never, always
	}
	for _, n := range f.alerts[never] {
		if !excused(n.StartsAt) {
			f.w.Errorf("false alert %v at %s", never, clockTime(n.StartsAt))
			break
		}
	}
	last := fleetNotification{EndsAt: f.start.Add(3 * time.Minute)}
	for _, n := range f.alerts[always] {
		restarted := !last.StartsAt.IsZero() && n.StartsAt.After(last.StartsAt) && !excused(n.StartsAt)
		if restarted || n.received.After(last.EndsAt) && !excused(last.EndsAt) {
			f.w.Errorf("alert %v ended or started over before %s", always, clockTime(n.received))
			return
		}
		last = n
	}
	if last.EndsAt.Before(time.Now()) && !excused(last.EndsAt) {
		f.w.Errorf("alert %v ended at %s", always, clockTime(last.EndsAt))
	}
}

// checkIncidents checks when the alerts with a `for` were delivered. Without a fault, all have the same
// delay, because the incidents start at the same point of the scrape and evaluation intervals.
func (f *fleet) checkIncidents() {
	const longestUsual = time.Minute + 2*scrapeInterval
	delays, usual := map[time.Time]time.Duration{}, longestUsual
	for at := f.start.Truncate(time.Minute).Add(time.Minute); time.Since(at) > fleetIncidentLength; at = at.Add(time.Minute) {
		delays[at] = math.MaxInt64
		if all := f.alerts[fleetAlert{"Incident", "fast/0", fmt.Sprint(at.Unix())}]; len(all) > 0 {
			delays[at] = all[0].received.Sub(at)
		}
		if f.worst(at, at.Add(longestUsual)) == undisturbed {
			usual = min(usual, delays[at])
		}
	}
	// A late sample can miss an evaluation, and an election can delay another one.
	allowed := map[severity]time.Duration{undisturbed: 0, singleFault: scrapeInterval + 6*time.Second, noQuorum: islandAfter + scrapeInterval}
	for at, delay := range delays {
		extra, guaranteed := allowed[f.worst(at, at.Add(fleetIncidentLength))]
		if guaranteed && delay > usual+extra+time.Second {
			f.w.Errorf("the alert for the incident at %s took %s instead of %s", clockTime(at), delay, usual)
		}
	}
}
