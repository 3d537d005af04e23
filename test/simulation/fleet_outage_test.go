// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// These scenarios give the fleet one outage, during which targets die and start, and all readers poll
// all nodes. The reference of fleet_reference_test.go and fleet_pages_test.go applies throughout.

const (
	// outageLength is below the lookback of five minutes, so that a missing stale marker hides an alert.
	outageLength = 170 * time.Second
	// slowestScrape is the longest timeout in fleetJobs. A merge waits for the running scrapes.
	slowestScrape = time.Minute
	// reportTime covers the check in which a node leaves island mode, and its next report.
	reportTime  = 2 * time.Second
	changingJob = "changing"
)

// outageJobs are added to fleetJobs. Only a scenario's cuts make the two sites differ.
var outageJobs = []fleetJob{
	{name: changingJob, targets: 9, interval: scrapeInterval, timeout: 10 * time.Second},
	{name: "east", targets: 3, interval: scrapeInterval, timeout: 10 * time.Second, site: eastHost},
	{name: "west", targets: 3, interval: scrapeInterval, timeout: 10 * time.Second, site: westHost},
}

// Two nodes crash together with some targets, and only one of them returns at first.
func TestFleetOutageOfRack(t *testing.T) {
	runOutage(t, outageLength, func(s *injection, o *fleetOutage) (repair func()) {
		o.killed = []*machine{s.leader, s.followers[0]}
		return s.followers[0].start
	})
}

func TestFleetOutageOfAllLinks(t *testing.T) {
	runOutage(t, outageLength, func(s *injection, o *fleetOutage) (repair func()) {
		o.cut, o.allAlone = s.w.flowsFrom(s.w.machines...), true
		return s.w.repair
	})
}

// The link between two sites fails. The east has one node, and the west has the quorum.
func TestFleetOutageOfSiteLink(t *testing.T) {
	runOutage(t, outageLength, func(s *injection, o *fleetOutage) (repair func()) {
		o.cut = slices.Concat(s.w.flowsAround(s.leader), flowsWith(westHost, s.leader), flowsWith(eastHost, s.followers...))
		o.keepsQuorum = true
		return s.w.repair
	})
}

// The network returns just after the node has become an island.
func TestFleetOutageOfOnePort(t *testing.T) {
	runOutage(t, islandAfter+5*time.Second, func(s *injection, o *fleetOutage) (repair func()) {
		o.cut, o.keepsQuorum = s.w.flowsAround(s.leader), true
		for _, host := range []string{fleetHost, eastHost, westHost} {
			o.cut = append(o.cut, flowsWith(host, s.leader)...)
		}
		return s.w.repair
	})
}

func TestFleetOutageOfDiskSpace(t *testing.T) {
	runOutage(t, outageLength, func(s *injection, o *fleetOutage) (repair func()) {
		s.all(func(m *machine) { m.freeBytes.Store(new(int64(minFree * 7 / 8))) })
		o.connected = true
		return s.w.repair
	})
}

func flowsWith(host string, machines ...*machine) (flows []simnet.Flow) {
	for _, m := range machines {
		flows = append(flows, simnet.Flow{From: m.id, To: host}, simnet.Flow{From: host, To: m.id})
	}
	return flows
}

// fleetOutage records what an outage did, from which the exceptions to the reference follow. Methods
// that say so accept a nil outage.
type fleetOutage struct {
	period             // Until the repair.
	rejoined time.Time // When the nodes that were cut off were ready again.
	machines []*machine

	keepsQuorum bool // Whether only one node is cut off.
	killed      []*machine
	cut         []simnet.Flow
	allAlone    bool // Whether three islands scrape all targets.
	connected   bool // Whether all nodes reach each other, so that they can share the targets.
}

// runOutage calls plan, kills the nodes and cuts the flows that it has listed, and repairs them after
// the given time. Nodes that the repair leaves down return a minute later.
func runOutage(t *testing.T, length time.Duration, plan func(*injection, *fleetOutage) (repair func())) {
	for seed := range seedsForLongRuns(t, 2) {
		inWorld(t, seed, 1, func(w *world) {
			defer w.startFleet(slices.Concat(fleetJobs, outageJobs))()
			w.config = "global: {scrape_interval: 15s}"
			w.startCluster()
			defer w.stopAll()
			f, s := w.fleet, &injection{w: w, rng: w.rng(0, 0)}
			begin := f.start.Add(fleetSettleTime + countRange + upTo(s.rng, scrapeInterval))
			o := &fleetOutage{period: period{begin, begin.Add(length)}, machines: w.machines}
			f.scheduleChanges(o.period)
			time.Sleep(time.Until(begin))
			s.findLeader()
			w.Logf("%s%sleader %s, followers %s and %s", o.period, faultMark, s.leader.id, s.followers[0].id, s.followers[1].id)

			stopReaders := f.pollAllReaders(o.to)
			defer stopReaders()
			repair := plan(s, o)
			w.net.Cut(false, o.cut...)
			for _, m := range o.killed {
				m.kill(false)
			}
			time.Sleep(length - time.Second)
			require.Positive(w, w.sum("deucalion_island"))
			time.Sleep(time.Second)
			repair()
			require.Eventually(w, w.runningNodesAreReady, recoveryTimeout, 100*time.Millisecond)
			o.rejoined = time.Now()
			time.Sleep(time.Minute)
			w.awaitHealthy()
			f.declare(begin, arbitrary, nil)
			time.Sleep(catchUpTime - time.Minute + scrapeInterval)
			stopReaders()
			for _, m := range w.machines {
				f.read(w.Context(), m, allReaders...)
			}
			f.outage = o
			w.compareNodes()
		})
	}
}

func (w *world) runningNodesAreReady() bool {
	return !slices.ContainsFunc(w.machines, func(m *machine) bool {
		p := m.running.Load()
		return p != nil && p.cluster.Ready() != nil
	})
}

// scheduleChanges lets targets die and start at both edges of an outage and in its middle. So many
// die at its start that each node is likely to own one.
func (f *fleet) scheduleChanges(outage period) {
	f.mu.Lock()
	defer f.mu.Unlock()
	middle := outage.from.Add(outage.to.Sub(outage.from) / 2)
	for i, down := range []period{
		{outage.from, forever},
		{outage.from, forever},
		{outage.from, forever},
		{outage.from, forever},
		{middle, forever},
		{outage.to.Add(-5 * time.Second), forever},
		{outage.to.Add(5 * time.Second), forever},
		{f.start, outage.from},
		{f.start, middle},
	} {
		f.exporters[fmt.Sprint(changingJob, "/", i)].down = down
	}
	// These series begin during the outage. They end during it, at its end, or never.
	for i, end := range []time.Time{middle, outage.to, forever} {
		for _, job := range []string{"fastest", "east"} {
			f.exporters[fmt.Sprint(job, "/", i)].alarm = period{outage.from.Add(5 * time.Second), end}
		}
	}
	f.pushedAlarm = period{middle, forever}
}

// pollAllReaders reads from all nodes in the background. It polls faster after the repair, because a
// merge takes little simulated time.
func (f *fleet) pollAllReaders(repair time.Time) (stop func()) {
	ctx, cancel := context.WithCancel(f.w.Context())
	var polling sync.WaitGroup
	for _, m := range f.w.machines {
		polling.Go(func() {
			for ctx.Err() == nil {
				f.read(ctx, m, allReaders...)
				interval := 17 * time.Second
				if time.Since(repair) > -interval && time.Since(repair) < 30*time.Second {
					interval = 1700 * time.Millisecond
				}
				pause(ctx, interval)
			}
		})
	}
	return func() {
		cancel()
		polling.Wait()
	}
}

func (o *fleetOutage) isCut(from *machine, to string) bool {
	return slices.Contains(o.cut, simnet.Flow{From: from.id, To: to})
}

func (o *fleetOutage) senderOf(r fleetRequest) *machine {
	return o.machines[slices.IndexFunc(o.machines, func(m *machine) bool { return m.ip == r.ip })]
}

// mayHaveLost reports whether a crash or a cut may have kept a response from being stored.
func (o *fleetOutage) mayHaveLost(e *exporter, r fleetRequest) bool {
	m, inFlight := o.senderOf(r), period{r.at.Add(-time.Second), r.answered.Add(time.Second)}
	return slices.Contains(o.killed, m) && inFlight.contains(o.from) || o.isCut(m, e.host()) && inFlight.overlaps(o.period)
}

// conceals reports whether an answer may lack a scrape, because its node could not have heard of it.
// The others learn that an island has rejoined with its next report. o may be nil.
func (o *fleetOutage) conceals(r fleetRequest, a fleetAnswer) bool {
	if o == nil || r.answered.Before(o.from.Add(-time.Second)) {
		return false
	}
	scraper := o.senderOf(r)
	wasAlone := o.keepsQuorum && len(slices.DeleteFunc(slices.Clone(o.machines), func(m *machine) bool { return o.isCut(scraper, m.id) })) == 1
	awaitsReport := wasAlone && period{o.to, o.rejoined.Add(reportTime)}.contains(a.at)
	return awaitsReport || o.isCut(scraper, a.node.id) && a.at.Before(o.rejoined)
}

// hides reports whether some node's scrapes of e may fail during p, or be its latest. o may be nil.
func (o *fleetOutage) hides(e *exporter, p period) bool {
	if o == nil || !p.overlaps(period{o.from, o.rejoined.Add(e.interval + scrapeInterval)}) {
		return false
	}
	return slices.ContainsFunc(o.machines, func(m *machine) bool { return o.isCut(m, e.host()) })
}

// excusesAlerts reports whether a node reaches the Alertmanager, but not e. e may be nil.
func (o *fleetOutage) excusesAlerts(e *exporter) bool {
	return e != nil && slices.ContainsFunc(o.machines, func(m *machine) bool { return o.isCut(m, e.host()) && !o.isCut(m, fleetHost) })
}

// congests reports whether the islands send e more requests than it can serve. e may be nil.
func (o *fleetOutage) congests(e *exporter) bool { return e != nil && e.serial && o.allAlone }

// checkOutage checks the notifications, and what the comparison with the reference takes for granted:
// that the nodes have kept scraping, recording and answering.
func (f *fleet) checkOutage(stored map[fleetSeries][]sample) {
	const longestGap = islandAfter + 2*scrapeInterval
	o := f.outage
	f.checkPages()
	for instance, e := range f.exporters {
		for _, slot := range e.slots() {
			if o.connected && len(slot.requests) > 1 && slot.from.After(o.from.Add(islandAfter)) && slot.to.Before(o.to) {
				f.finding("requests", "%s got several requests from %s: %v", instance, slot.period, slot.requests)
			}
		}
		if e.name != "fast" {
			continue
		}
		for _, name := range []string{"fleet_value", "fleet:scrapes"} {
			last := o.from.Add(-time.Minute)
			for _, s := range append(since(stored[fleetSeries{instance, name, ""}], last.UnixMilli()), sample{t: time.Now().UnixMilli()}) {
				at := time.UnixMilli(s.t)
				if at.Sub(last) > longestGap {
					f.finding("gaps", "%s of %s has no sample from %s", name, instance, period{last, at})
				}
				last = at
			}
		}
	}
	resumed := since(stored[fleetSeries{senderInstance, "fleet:pushes", ""}], o.rejoined.Add(time.Minute).UnixMilli())
	require.NotEmpty(f.w, resumed, "results of the rule on pushed series after the outage")

	answered := map[string]int{}
	for _, a := range f.answers {
		if a.err == nil && a.at.After(o.from.Add(2*islandAfter)) && a.at.Before(o.to) {
			answered[a.name]++
		}
	}
	f.w.Logf("fleet: %d reads; answers without a warning during the outage: %v", len(f.answers), answered)
	if o.to.Sub(o.from) == outageLength && answered[federation.name] == 0 {
		f.finding("federation", "no node has served federation during the outage")
	}
	for _, a := range f.answers {
		if a.err != nil && a.at.After(o.rejoined.Add(catchUpTime)) {
			f.finding(a.name, "%s fails long after the outage: %v", a, a.err)
		}
	}
}
