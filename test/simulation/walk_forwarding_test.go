// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/stretchr/testify/require"
)

// This file has the steps of the walks that disturb remote write, and compares what the endpoint has
// received with what the cluster has stored.

// headWindow is how far a sample may lie behind the newest one of a TSDB head.
const headWindow = time.Hour

// lossCounters are the increases of the counters of samples and entries that were not delivered.
type lossCounters struct{ dropped, repeats, unsent, evicted float64 }

// walkForwarding predicts the samples of walkEndpoint. Retention does not affect it.
type walkForwarding struct {
	endpoint *walkEndpoint
	written  map[point][]float64 // A point gets a new value after a delete.
	newest   [clockSeries + 1]int64
	// outageSteps is the number of steps until the endpoint is up again.
	outageSteps int
	counted     map[*process]lossCounters // The part of each node's counters that is accounted for.

	sinceCheck
}

// sinceCheck describes the time since the last checkEndpoint.
type sinceCheck struct {
	due       points // The written samples that the endpoint accepts.
	late      int    // The number of the other ones.
	losses    lossCounters
	hadOutage bool
	flooded   bool
	hadDelete bool
	// These are the Raft term and each machine's number of snapshot loads at that check.
	term  uint64
	loads map[*machine]int64
}

func newWalkForwarding(w *world) *walkForwarding {
	return &walkForwarding{
		endpoint: startWalkEndpoint(w), written: map[point][]float64{}, counted: map[*process]lossCounters{},
		sinceCheck: sinceCheck{due: points{}},
	}
}

// expect records a write. The cluster need not send a sample that it may have stored already.
func (f *walkForwarding) expect(samples, stored points) {
	for _, p := range samples.sorted() {
		_, isRepeat := stored[p]
		inOrder := p.t > f.newest[p.series]
		inWindow := p.t >= slices.Max(f.newest[:])-headWindow.Milliseconds()
		if inOrder && inWindow && !isRepeat {
			f.due[p] = samples[p]
		} else {
			f.late++
		}
		f.newest[p.series] = max(f.newest[p.series], p.t)
		f.written[p] = append(f.written[p], samples[p])
	}
}

// expectDelete records a delete. The cluster need not send the samples that it has deleted.
func (f *walkForwarding) expectDelete(isDeleted func(point) bool) {
	maps.DeleteFunc(f.due, func(p point, _ float64) bool { return isDeleted(p) })
	f.hadDelete = true
}

// countLosses adds what the counters of p have gained since the last call.
func (f *walkForwarding) countLosses(p *process) {
	const prefix = "deucalion_remote_storage_"
	before := f.counted[p]
	now := lossCounters{
		dropped: p.metric(prefix + "dropped_samples_total"),
		repeats: p.metric(prefix + "repeats_refused_total"),
		unsent:  p.metric(prefix + "skipped_entries_total"),
		evicted: p.metric(prefix + "lost_samples_total"),
	}
	f.losses.dropped += now.dropped - before.dropped
	f.losses.repeats += now.repeats - before.repeats
	f.losses.unsent += now.unsent - before.unsent
	f.losses.evicted += now.evicted - before.evicted
	f.counted[p] = now
	if p.m.running.Load() != p {
		delete(f.counted, p)
	}
}

// failOverWhileScraping changes the leader just after a request, as always happens to a busy cluster.
// The next leader then sends that request's samples again, together with new ones.
func (r *walk) failOverWhileScraping() bool {
	if r.forwarding.outageSteps > 0 {
		return false
	}
	r.announce("scrape around a change of the leader")
	r.scrape()
	r.checkEndpoint()
	r.scrape(r.random.Perm(walkSeries)[:r.random.IntN(4)]...)
	r.awaitRequest()
	p := r.usuallyLeader()
	if r.random.IntN(2) == 0 || !r.canLoseNode() {
		r.makeLeader(r.otherThan(p))
		r.scrape()
	} else {
		a := r.leaveBy(r.someWayToLeave(), p.m)
		r.scrape()
		r.bringBack(a)
	}
	r.checkEndpoint()
	return true
}

// awaitRequest waits for the endpoint's next request.
func (r *walk) awaitRequest() {
	requests := &r.forwarding.endpoint.requests
	before := requests.Load()
	for start := time.Now(); requests.Load() == before; time.Sleep(100 * time.Millisecond) {
		require.Less(r, time.Since(start), recoveryTimeout, "the endpoint gets no request")
	}
}

func (r *walk) beginEndpointOutage() bool {
	f := r.forwarding
	f.outageSteps, f.hadOutage = 2+r.random.IntN(8), true
	r.announce("the endpoint is down for %d steps", f.outageSteps-1)
	f.endpoint.down.Store(true)
	return true
}

// continueEndpointOutage is called after each step.
func (r *walk) continueEndpointOutage() {
	switch f := r.forwarding; {
	case f.outageSteps == 1:
		r.checkEndpoint()
	case f.outageSteps > 1:
		f.outageSteps--
	}
}

// checkEndpoint ends an outage, lets the cluster send its backlog, and checks the samples of the
// endpoint and the counters of the nodes.
func (r *walk) checkEndpoint() {
	f := r.forwarding
	f.outageSteps = 0
	f.endpoint.down.Store(false)
	r.awaitBacklog()
	loads := map[*machine]int64{}
	for _, m := range r.machines {
		loads[m] = r.loadsOf(m).count.Load()
		p := m.running.Load()
		if p != nil {
			f.countLosses(p)
		}
	}
	got, err := readPoints(r.Context(), f.endpoint.db)
	require.NoError(r, err)
	elections := r.term() - f.term
	r.announce("check the endpoint: %d due and %d late samples, %d elections, counters %+v", len(f.due), f.late, elections, f.losses)
	require.NoError(r, f.checkSamples(got, f.mayHaveLostBacklog(loads)))
	require.NoError(r, f.checkCounters(got, elections))
	f.sinceCheck = sinceCheck{due: points{}, term: r.term(), loads: loads}
}

// awaitBacklog waits until the leader reports that it has sent all entries up to now.
func (r *walk) awaitBacklog() {
	var applied uint64
	for _, p := range r.runningNodes() {
		index, _ := p.fsm.Applied()
		applied = max(applied, index)
	}
	r.await(func() error {
		r.restartCorruptNode()
		for _, m := range r.machines {
			p := m.running.Load()
			if p != nil && p.cluster.Roster.IsLeader() && p.metric("deucalion_remote_storage_position") >= float64(applied) {
				return nil
			}
		}
		return errors.New("the endpoint's backlog was not sent")
	})
}

// mayHaveLostBacklog reports whether there can have been a moment in an outage at which no live node
// had the backlog, because it did not fit on the disks or a majority has replaced its log.
func (f *walkForwarding) mayHaveLostBacklog(loads map[*machine]int64) bool {
	replaced := 0
	for m, n := range loads {
		if n > f.loads[m] {
			replaced++
		}
	}
	return f.hadOutage && (f.flooded || replaced > len(loads)/2)
}

// checkSamples returns an error unless the endpoint has all due samples, and only written ones.
func (f *walkForwarding) checkSamples(got points, mayHaveLostBacklog bool) error {
	invented, missing := maps.Clone(got), maps.Clone(f.due)
	maps.DeleteFunc(invented, func(p point, v float64) bool { return slices.Contains(f.written[p], v) })
	maps.DeleteFunc(missing, func(p point, v float64) bool { return got[p] == v })
	isExplained := mayHaveLostBacklog && f.losses.unsent > 0
	// A late sample of a deleted series looks like one of a series that was evicted.
	mayLookEvicted := f.hadDelete && f.late > 0
	switch {
	case len(invented) > 0:
		return fmt.Errorf("the endpoint has samples that were never written: %s", invented.summary())
	case len(missing) > 0 && !isExplained:
		return fmt.Errorf("the endpoint lacks samples: %s; the nodes count %+v", missing.summary(), f.losses)
	case f.losses.unsent > 0 && !mayHaveLostBacklog, f.losses.evicted > 0 && !mayLookEvicted:
		return fmt.Errorf("the nodes have given up a backlog that a live node had, and count %+v", f.losses)
	}
	return nil
}

// checkCounters returns an error unless the nodes count the samples that the endpoint has refused and
// lacks, and drop none without a cause.
func (f *walkForwarding) checkCounters(got points, elections uint64) error {
	refused := f.endpoint.takeRefused()
	maps.DeleteFunc(refused.samples, func(p point, _ float64) bool {
		_, found := got[p]
		return found
	})
	counted := f.losses.dropped
	if elections > 0 {
		counted += f.losses.repeats
	}
	// A new leader cannot tell its repeats from late samples, or from those that are too old by now.
	explained := f.late
	if elections > 0 && (f.late > 0 || refused.tooOld) {
		explained = max(explained, refused.count)
	}
	switch {
	case counted < float64(len(refused.samples)):
		return fmt.Errorf("the endpoint has refused %d samples, but the nodes count %+v", len(refused.samples), f.losses)
	case f.losses.dropped > float64(explained):
		return fmt.Errorf("only %d samples can have been dropped, but the nodes count %+v", explained, f.losses)
	}
	return nil
}
