// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/stretchr/testify/require"
)

// This file compares the stored samples, the recorded results and the answers of all readers with a
// reference: the responses that the exporters have served, and the samples that the sender has taken.

const (
	// readLag is how long a scrape may take to become visible: the staleness of a bounded read, and
	// the time to commit.
	readLag = maxStaleness + 2*time.Second
	// countRange is the range of the recording rules in fleetRules.
	countRange = 2 * time.Minute
	// maxFindings limits the errors of each check, because one fault can spoil thousands of answers.
	maxFindings = 2
)

// guaranteed reports whether the faults of a period leave the reference in force.
func (f *fleet) guaranteed(from, to time.Time) bool {
	if f.outage != nil {
		return from.After(f.start.Add(fleetSettleTime))
	}
	return f.worst(from, to) < arbitrary
}

// arrived reports whether the response to r has certainly reached a node that kept running.
func (f *fleet) arrived(e *exporter, r fleetRequest) bool {
	// A response can cross the end of its timeout, which may be doubled, on the network.
	took := r.answered.Sub(r.at)
	meetsTimeout := (took-e.timeout).Abs() < maxScrapeDelay || (took-2*e.timeout).Abs() < maxScrapeDelay
	switch {
	case r.answered.IsZero(), meetsTimeout:
		return false
	case f.outage != nil:
		return !f.outage.mayHaveLost(e, r)
	}
	return !f.fromFaultyNode(e, r)
}

// finding reports a difference from the reference.
func (f *fleet) finding(check, format string, args ...any) {
	f.w.Helper()
	f.findings[check]++
	if f.findings[check] <= maxFindings {
		f.w.Errorf(format, args...)
	}
}

// fleetSlot is one scrape interval of an exporter, with its requests.
type fleetSlot struct {
	period
	requests []fleetRequest
}

func (e *exporter) slots() (slots []fleetSlot) {
	offset := e.offset.Truncate(time.Millisecond) // As in a sample's timestamp.
	for _, r := range e.requests {
		from := r.at.Add(-offset).Truncate(e.interval).Add(offset)
		if len(slots) == 0 || slots[len(slots)-1].from.Before(from) {
			slots = append(slots, fleetSlot{period: period{from, from.Add(e.interval)}})
		}
		last := &slots[len(slots)-1]
		last.requests = append(last.requests, r)
	}
	return slots
}

// served counts the responses of the slot that had a series, and those that lacked it.
func (s fleetSlot) served(series fleetSeries) (with, without int) {
	for _, r := range s.requests {
		if slices.Contains(r.series, series) {
			with++
		} else {
			without++
		}
	}
	return with, without
}

// countIn returns the numbers of values and of stale markers that row has in p.
func countIn(row []sample, p period) (values, markers int) {
	from, to := p.from.UnixMilli(), p.to.UnixMilli()
	for _, s := range row {
		switch {
		case s.t < from || s.t >= to:
		case value.IsStaleNaN(s.v):
			markers++
		default:
			values++
		}
	}
	return values, markers
}

// compareWithReference runs the checks of this file and of fleet_pages_test.go.
func (f *fleet) compareWithReference(all map[string][]sample) {
	stored, parse := map[fleetSeries][]sample{}, parser.NewParser(parser.Options{})
	for key, row := range all {
		if strings.Contains(key, `fleet="`) {
			ls, err := parse.ParseMetric(key)
			require.NoError(f.w, err)
			stored[fleetSeriesOf(ls.Get)] = row
		}
	}
	f.findings = map[string]int{}
	for _, instance := range slices.Sorted(maps.Keys(f.exporters)) {
		e := f.exporters[instance]
		slots := e.slots()
		f.checkStored(instance, slots, stored)
		for _, a := range f.answers {
			if a.err == nil && e.isFrequent() && f.guaranteed(a.at.Add(-2*e.interval-readLag), a.at) {
				f.checkAnswer(a, e, slots)
			}
		}
		if e.name == "fast" {
			f.checkCounts(stored, instance, "fleet:scrapes", "fleet_value")
		}
	}
	f.checkPushes(stored[fleetSeries{senderInstance, "fleet_pushed_total", ""}])
	f.checkCounts(stored, senderInstance, "fleet:pushes", "fleet_pushed_total")
	f.checkPushedAlerts()
	if f.outage != nil {
		f.checkOutage(stored)
	}
	if len(f.findings) > 0 {
		f.w.Logf("fleet: differences from the reference: %v", f.findings)
	}
}

// checkStored requires that each slot with a response has one scrape, with its stale markers.
func (f *fleet) checkStored(instance string, slots []fleetSlot, stored map[fleetSeries][]sample) {
	e := f.exporters[instance]
	for _, slot := range slots {
		hasArrived := func(r fleetRequest) bool { return f.arrived(e, r) && time.Since(r.answered) > readLag }
		if !slices.ContainsFunc(slot.requests, hasArrived) || !f.guaranteed(slot.from, slot.from.Add(e.timeout)) {
			continue
		}
		reports, _ := countIn(stored[fleetSeries{instance, "up", ""}], slot.period)
		if reports != 1 {
			f.finding("stored "+instance, "%s has %d samples of up from %s; requests: %v", instance, reports, slot.period, slot.requests)
		}
		for series := range e.exposed {
			row := stored[series]
			with, without := slot.served(series)
			values, markers := countIn(row, slot.period)
			older := slices.IndexFunc(row, func(s sample) bool { return s.t >= slot.from.UnixMilli() })
			if older < 0 {
				older = len(row)
			}
			wasLive := older > 0 && !value.IsStaleNaN(row[older-1].v)
			var problem string
			switch {
			case values > 1, without == 0 && values == 0, with == 0 && values > 0:
				problem = "a wrong number of samples"
			case without == 0 && markers > 0 && !f.outage.hides(e, slot.period):
				problem = "a false stale marker"
			case with == 0 && wasLive && markers == 0:
				problem = "no stale marker"
			default:
				continue
			}
			f.finding("stored "+instance, "%v has %s from %s: %d samples, %d markers; requests: %v", series, problem, slot.period, values, markers, slot.requests)
		}
	}
}

// checkAnswer requires that an answer without a warning has the scrapes that its node can know of.
func (f *fleet) checkAnswer(a fleetAnswer, e *exporter, slots []fleetSlot) {
	isDue := func(r fleetRequest) bool {
		return f.arrived(e, r) && a.at.Sub(r.answered) > readLag && !f.outage.conceals(r, a)
	}
	var newest []fleetSlot // The last slot that is due, and all that have begun since.
	for _, slot := range slots {
		if !slot.from.After(a.at.Add(-readRange)) || slot.from.After(a.at) {
			continue
		}
		due := slices.ContainsFunc(slot.requests, isDue)
		if due {
			newest = []fleetSlot{slot}
		} else if newest != nil {
			newest = append(newest, slot)
		}
		if a.instant {
			continue
		}
		for series := range e.exposed {
			_, without := slot.served(series)
			values, _ := countIn(a.series[series], slot.period)
			if values > 1 || due && without == 0 && values == 0 {
				f.finding("reads of "+series.instance, "%s has %d samples of %v from %s; requests: %v", a, values, series, slot.period, slot.requests)
				return
			}
		}
	}
	if a.instant && newest != nil && !f.outage.hides(e, period{newest[0].from, a.at}) {
		f.checkInstantAnswer(a, e, newest)
	}
}

// checkInstantAnswer checks the series on which all responses of the newest slots agree.
func (f *fleet) checkInstantAnswer(a fleetAnswer, e *exporter, newest []fleetSlot) {
	var all fleetSlot
	for _, slot := range newest {
		all.requests = append(all.requests, slot.requests...)
	}
	mayHaveFailed := slices.ContainsFunc(all.requests, func(r fleetRequest) bool { return r.answered.IsZero() })
	for series := range e.exposed {
		with, without := all.served(series)
		row := a.series[series]
		isCurrent := len(row) == 1 && row[0].t >= newest[0].from.UnixMilli()
		switch {
		case without == 0 && !mayHaveFailed && !isCurrent:
			f.finding("reads of "+series.instance, "%s has no sample of %v since %s: %v; requests: %v", a, series, clockTime(newest[0].from), row, all.requests)
		case with == 0 && len(row) > 0:
			f.finding("reads of "+series.instance, "%s has %v, which had ended by %s", a, series, clockTime(newest[0].from))
		}
	}
}

// checkPushes requires that the cluster has accepted and stored the samples of the sender.
func (f *fleet) checkPushes(row []sample) {
	for _, p := range f.pushes {
		_, isStored := slices.BinarySearchFunc(row, p.at.UnixMilli(), func(s sample, t int64) int { return int(s.t - t) })
		acknowledged := p.status < http.StatusBadRequest
		if !isStored && time.Since(p.at) > scrapeInterval && (acknowledged || f.guaranteed(p.at, p.at)) {
			f.finding("pushes", "the pushed sample of %s got status %d, and is not stored", clockTime(p.at), p.status)
		}
	}
}

// checkCounts compares the results of a rule that counts the samples of a series with the samples
// that are stored in the end. The rule may have missed one that was on its way. Another may be just
// outside the range, because its slot has the scrape of another island.
func (f *fleet) checkCounts(stored map[fleetSeries][]sample, instance, rule, input string) {
	for _, result := range stored[fleetSeries{instance, rule, ""}] {
		at := time.UnixMilli(result.t)
		if !f.guaranteed(at.Add(-countRange), at) {
			continue
		}
		want, _ := countIn(stored[fleetSeries{instance, input, ""}], period{at.Add(time.Millisecond - countRange), at.Add(time.Millisecond)})
		if value.IsStaleNaN(result.v) || int(result.v) < want-1 || int(result.v) > want+1 {
			f.finding(rule, "%s of %s is %v at %s, want %d", rule, instance, result.v, clockTime(at), want)
		}
	}
}
