// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"math"
	"runtime"

	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/fsm/dedup"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/storage"
)

// This file carries out the decisions of package dedup. Its functions run with the lock of the
// tracker held.

// elect deduplicates a valid sample from an HA replica. s is nil for a new series.
func (a *appendOp) elect(u pendingSample, s *seriestable.Series) error {
	t := a.f.replicated.table.Load()
	var m *dedup.Member
	switch {
	case u.x.T < a.f.replicated.minValidTime && (s == nil || u.x.T > s.LastT().Load()):
		return a.admit(u, s) // Reject it now, so that the response reports it.
	case s != nil:
		m = t.Join(s)
	default:
		if m = t.Elections.Find(u.fresh.Labels); m == nil {
			if u.x.IsStale() {
				return a.admit(u, s)
			}
			m = t.Elections.Join(u.fresh.Labels, 0, storage.NoTime)
		}
	}
	verdict, released := a.observe(m, u.x)
	return a.carryOut(u, m, verdict, released)
}

func (a *appendOp) observe(m *dedup.Member, x storage.Sample) (dedup.Verdict, []dedup.Release) {
	if m.HasLowerReplica(a.sender.Replica) {
		a.dedup.secondary++
	}
	return a.f.replicated.table.Load().Elections.Observe(m, x, a.sender.Replica, a.f.replicated.maxT.Load(), a.sentTo)
}

// prefetchBatch is the number of samples whose deduplication state fits into the first-level cache.
const prefetchBatch = 64

// prefetchMembers loads the deduplication state for at most prefetchBatch samples into the cache.
func (a *appendOp) prefetchMembers(xs []record.RefSample) {
	var slots [prefetchBatch]*dedup.Slot
	for i := range xs {
		id := uint64(xs[i].Ref)
		if !a.page.Has(id) {
			a.page = a.f.replicated.table.Load().Page(id)
		}
		slots[i] = a.page.Slot(id)
	}
	runtime.KeepAlive(dedup.Prefetch(slots[:]))
}

// tryElectedFloat is like tryFloat for a sample from an HA replica.
func (a *appendOp) tryElectedFloat(p *seriestable.Page, id uint64, x *record.RefSample) (done bool, err error) {
	if x.T < a.f.replicated.minValidTime || x.T <= a.forgottenTo || !storage.ValidTime(x.T) {
		return false, nil
	}
	if slot := p.Slot(id); x.ST == 0 {
		if step := slot.Observe(x.T, x.V, a.sender.Replica, a.f.replicated.maxT.Load(), a.sentTo); step != dedup.Unsteady {
			return true, a.carryOutStep(slot, step, x.T)
		}
	}
	m := p.Member(id)
	if m == nil {
		return false, nil
	}
	sample := storage.Sample{ST: x.ST, T: x.T, V: x.V}
	verdict, released := a.observe(m, sample)
	if verdict == dedup.Standby && len(released) == 0 {
		a.dedup.deduplicated = append(a.dedup.deduplicated, a.pos)
		return true, nil
	}
	return true, a.carryOut(pendingSample{pos: a.pos, x: sample}, m, verdict, released)
}

// carryOutStep is carryOut for the fast path, which has processed a sample at t.
func (a *appendOp) carryOutStep(own *dedup.Slot, step dedup.Step, t int64) error {
	by := a.sender.Replica
	if own.HasLowerReplica(by) {
		a.dedup.secondary++
	}
	if step != dedup.Completed {
		if step == dedup.HeldDeferred {
			a.dedup.deferred++
		}
		a.dedup.deduplicated = append(a.dedup.deduplicated, a.pos)
		return nil
	}
	for slot := own; ; {
		id, v, next := slot.Release()
		x := storage.Sample{T: t, V: v}
		reason, stored, err := a.storeNewest(id, &x, by)
		switch {
		case err != nil:
			return err
		case slot == own && reason != Accepted:
			a.reject(pendingSample{pos: a.pos}, reason)
		case slot != own && stored:
			a.recordExtra(id, x)
		}
		if slot = next; slot == own {
			return nil
		}
	}
}

// carryOut stores the released samples, and applies the verdict to u unless it is one of them.
func (a *appendOp) carryOut(u pendingSample, m *dedup.Member, verdict dedup.Verdict, released []dedup.Release) error {
	done := false
	for i := range released {
		r := &released[i]
		reason, stored, err := a.storeRelease(r)
		switch {
		case err != nil:
			return err
		case r.Member == m && r.T == u.x.T && r.From == a.sender.Replica:
			if done = true; reason != Accepted {
				a.reject(u, reason)
			}
		case stored:
			a.recordExtra(r.Member.ID, r.Sample)
			if (r.From != a.sender.Replica || r.After == 0) && !a.isReleased(r.Member.ID, r.T) {
				setLazily(&a.releasedFrom, r.Member.ID, r.T)
			}
		}
	}
	var err error
	switch {
	case done:
		return nil
	case verdict == dedup.Deferred:
		a.dedup.deferred++
	case verdict == dedup.Standby, m.ID == 0, a.isReleased(m.ID, u.x.T):
	case verdict == dedup.Admit:
		var marked bool
		if marked, err = a.meetsMarker(m, u.x); err == nil && !marked {
			return a.admit(u, a.f.replicated.table.Load().ByID(m.ID))
		}
	default:
		done, err = a.storeLate(u, a.f.replicated.table.Load().ByID(m.ID), verdict)
	}
	if !done {
		a.dedup.deduplicated = append(a.dedup.deduplicated, u.pos)
	}
	return err
}

// setLazily sets an element of a map that most entries do not need.
func setLazily(m *map[uint64]int64, id uint64, t int64) {
	if *m == nil {
		*m = map[uint64]int64{}
	}
	(*m)[id] = t
}

// isReleased reports whether this entry has stored a marker or another replica's sample from t or
// earlier in the series.
func (a *appendOp) isReleased(id uint64, t int64) bool {
	from, ok := a.releasedFrom[id]
	return ok && from <= t
}

// meetsMarker reports whether a stale marker is stored at the time of x. The election writes such
// markers itself, so a conflict with one is not the fault of the sender.
func (a *appendOp) meetsMarker(m *dedup.Member, x storage.Sample) (bool, error) {
	old, found, err := a.f.replicated.store.Lookup(nil, m.Labels, x.T)
	return found && old.IsStale(), err
}

// storeRelease stores a released sample, and creates its series if necessary.
func (a *appendOp) storeRelease(r *dedup.Release) (_ Reason, stored bool, err error) {
	t, m := a.f.replicated.table.Load(), r.Member
	if m.ID == 0 {
		return a.storeFirstRelease(r)
	}
	if r.Before != r.After {
		t.Senders.MoveSeries(r.Before, r.After)
		a.tookOver = a.tookOver || r.Before != 0
		if r.Before != 0 && r.After != 0 {
			a.f.metrics.replicaChanges.Inc()
		}
	}
	return a.storeNewest(m.ID, &r.Sample, r.From)
}

// storeNewest stores a released sample of an existing series.
func (a *appendOp) storeNewest(id uint64, x *storage.Sample, from dedup.Replica) (_ Reason, stored bool, err error) {
	if !a.page.Has(id) {
		a.page = a.f.replicated.table.Load().Page(id)
	}
	p := a.page
	if x.H == nil && x.FH == nil && a.isSimpleAppend(p, id, &record.RefSample{ST: x.ST, T: x.T, V: x.V}) && a.app.Float(*p.Ref(id), x.T, x.V) {
		p.LastT(id).Store(x.T)
		a.advanceMaxTime(x.T)
		return Accepted, true, nil
	}
	s := p.Series(id)
	lastT := s.LastT().Load()
	reason, effect, err := a.f.admit(&a.gap, s.Ref(), s.Labels, lastT, *x)
	if effect {
		a.storeSample(s, lastT, *x, from)
	}
	return reason, effect, err
}

// storeFirstRelease is storeRelease for a member that has no series yet.
func (a *appendOp) storeFirstRelease(r *dedup.Release) (_ Reason, stored bool, err error) {
	t, m := a.f.replicated.table.Load(), r.Member
	// A stale marker must not create a series, and a series that another writer has created
	// meanwhile is left to that writer.
	if r.IsStale() || t.ByLabels(m.Labels) != nil {
		return Accepted, false, nil
	}
	reason, effect, err := a.f.admit(&a.gap, nil, m.Labels, storage.NoTime, r.Sample)
	if effect {
		s := t.Add(m.Labels)
		t.Attach(s, m)
		t.Senders.MoveSeries(0, r.After)
		a.storeSample(s, storage.NoTime, r.Sample, r.From)
	}
	return reason, effect, err
}

// storeLate applies the verdict FinishScrape or FillGap. It reports whether the sample was stored
// or rejected, and not deduplicated.
func (a *appendOp) storeLate(u pendingSample, s *seriestable.Series, verdict dedup.Verdict) (bool, error) {
	lastT := s.LastT().Load()
	if u.x.T > lastT {
		return false, nil // It is held, and stored if no other replica has the series.
	}
	m := s.Member()
	needsNoWindow := verdict == dedup.FinishScrape || m.MayFillWithoutWindow(u.x.T)
	if verdict == dedup.FillGap {
		fills, err := a.fillsGap(s, u.x, needsNoWindow || a.f.Settings().OutOfOrderWindow > 0)
		if !fills || err != nil {
			return false, err
		}
	}
	reason, effect, err := a.f.admit(&a.gap, s.Ref(), s.Labels, lastT, u.x)
	if verdict == dedup.FinishScrape && (effect || reason == OutOfOrder) {
		// The series may have been taken from a standby while this queue was stuck.
		every := m.Interval()
		before, after, err := a.f.replicated.store.Around(s.Labels, u.x.T, every)
		covered := before != storage.NoTime && after != math.MaxInt64 && after-before <= every+every/10
		if err != nil || covered && (m.WasElectedAt(a.sender.Replica, before) || m.WasElectedAt(a.sender.Replica, after)) {
			return false, err
		}
	}
	switch {
	case effect, reason == OutOfOrder && needsNoWindow:
		// The sample is also held, and the memtable may modify a histogram that it is given.
		a.storeSample(s, lastT, dedup.Clone(u.x), a.sender.Replica)
		if !u.x.IsStale() {
			setLazily(&a.filledTo, s.ID, u.x.T)
		}
	case reason == OutOfOrder, reason == TooOld:
		a.reject(u, reason)
	default:
		return false, err
	}
	return true, nil
}

// fillsGap reports whether an out-of-order sample from a standby lies in a gap of the stored series.
// storable says whether the sample may be stored out of order.
func (a *appendOp) fillsGap(s *seriestable.Series, x storage.Sample, storable bool) (bool, error) {
	every := s.Member().Interval()
	before, after, err := a.f.replicated.store.Around(s.Labels, x.T, every*3/2)
	if t, ok := a.filledTo[s.ID]; ok && t < x.T && t >= x.T-every*3/2 {
		before = max(before, t)
	}
	hasBefore, hasAfter := before != storage.NoTime, after != math.MaxInt64
	switch {
	case err != nil:
		return false, err
	case x.IsStale():
		return storable && hasBefore && !hasAfter, nil
	case !storable:
		// The sample can only be rejected, which a sample next to a stored one does not deserve:
		// replicas never start or end a series at the same moment.
		return !hasBefore && !hasAfter, nil
	case !dedup.FillsGap(x.T, every, before, after):
		return false, nil
	}
	for other := range s.Member().Conflicting() {
		if ended, err := a.meetsMarker(other, x); err != nil {
			return false, err
		} else if ended {
			continue
		}
		if before, after, err := a.f.replicated.store.Around(other.Labels, x.T, every/2); err != nil || before != storage.NoTime || after != math.MaxInt64 {
			return false, err
		}
	}
	if !s.Member().MayBeCounter(x) || (x.H != nil || x.FH != nil) && a.legacy.laxElections {
		return true, nil
	}
	// A counter must not go back because the replicas read it at different times. A fall to less
	// than half is a reset.
	if !a.legacy.laxElections && (!hasBefore || !hasAfter) { // The gap is longer than one sample.
		farBefore, farAfter, err := a.f.replicated.store.Around(s.Labels, x.T, dedup.CounterHorizon(every))
		if err != nil {
			return false, err
		}
		before, after = max(before, farBefore), min(after, farAfter)
	}
	for _, t := range []int64{before, after} {
		if t == storage.NoTime || t == math.MaxInt64 {
			continue
		}
		neighbor, _, err := a.f.replicated.store.Lookup(s.Ref(), s.Labels, t)
		earlier, later := dedup.Magnitude(neighbor), dedup.Magnitude(x)
		if t == after {
			earlier, later = later, earlier
		}
		if err != nil || later < earlier && later >= earlier/2 {
			return false, err
		}
	}
	return true, nil
}

// sweepElections stores the samples that idle families still hold, if the entry has advanced the
// newest timestamp far enough from maxTBefore.
func (a *appendOp) sweepElections(maxTBefore int64) error {
	clock := a.f.replicated.maxT.Load()
	if !dedup.IsSweepDue(maxTBefore, clock) {
		return nil
	}
	a.owner = nil // The samples are not those of the entry.
	return a.f.replicated.table.Load().Elections.Sweep(clock, func(released []dedup.Release) error {
		for i := range released {
			_, stored, err := a.storeRelease(&released[i])
			if err != nil {
				return err
			}
			if stored {
				a.recordExtra(released[i].Member.ID, released[i].Sample)
			}
		}
		return nil
	})
}
