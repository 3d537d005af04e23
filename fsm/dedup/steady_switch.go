// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"slices"

	"github.com/deucaliondb/deucalion/storage"
)

// This file converts a family to and from its steady form (see steady.go). The form is not in
// snapshots and may differ between nodes, so it must affect nothing but the order in which the
// series of one scrape are released.
//
// While a family is steady, its replicas and the held samples of its members are nil, and the
// fields that steadyFamily and Slot also have are outdated.

func (f *family) isSteady() bool { return f.steady.size > 0 }

// canBeSteady reports whether f is in a state that the steady form can represent.
func (f *family) canBeSteady() bool {
	paired := len(f.replicas) == 2
	// Without a standby nothing is held, so the scrapes of a larger family are stored in parts.
	loneSeries := len(f.replicas) == 1 && len(f.members) == 1
	inTransition := f.down || f.justElected || f.unconfirmedDrop || f.epochStart > f.storedTo
	if !paired && !loneSeries || inTransition || !f.knowsInterval() {
		return false
	}
	for _, r := range f.replicas {
		regular := r.quality == healthy && r.newest != storage.NoTime && (!paired || r.overlaps)
		hasUnstoredScrape := r.id == f.elected && r.newest != f.storedTo
		if !regular || hasUnstoredScrape {
			return false
		}
	}
	return !slices.ContainsFunc(f.members, func(m *Member) bool { return !f.fitsSlot(m) })
}

// fitsSlot reports whether a Slot can represent m: the newest stored scrape includes the series,
// and the only held sample is a plain one of the standby, if there is a standby.
func (f *family) fitsSlot(m *Member) bool {
	upToDate := m.lastT == f.storedTo && m.source == f.elected && m.fallback == 0 && m.presence == present
	if m.slot == nil || !upToDate || len(m.held) != len(f.replicas)-1 {
		return false
	}
	for _, h := range m.held {
		plain := h.quality == healthy && h.full == nil
		if h.by == f.elected || !plain || h.t < max(f.epochStart, f.gaplessSince) {
			return false
		}
	}
	return true
}

// enterSteady converts f to the steady form, which requires canBeSteady.
func (f *family) enterSteady(e *effects) {
	p := f.steady
	*p = steadyFamily{
		storedTo: f.storedTo, electedID: f.elected, standby: cadence{newest: storage.NoTime},
		every: f.every, touched: f.touched, size: uint16(len(f.members)), idle: f.idle,
		aligned: f.aligned, hasEpochs: f.epochs != nil,
	}
	for _, r := range f.replicas {
		if r.id == f.elected {
			p.elected, f.electedOverlaps = r.cadence, r.overlaps
		} else {
			p.standby, p.standbyID = r.cadence, r.id
		}
	}
	e.bytes -= int64(len(f.replicas)) * replicaBytes
	f.standbyFirst, f.replicas = f.replicas[0].id != f.elected, nil
	for i, m := range f.members {
		*m.slot = Slot{steady: p, next: f.members[(i+1)%len(f.members)].slot, id: m.ID, lastV: m.lastV, trend: m.trend}
		for _, h := range m.held {
			m.slot.standbyT, m.slot.standbyV, m.slot.standbyFell = h.t, h.v, h.fell
		}
		e.bytes -= int64(cap(m.held)) * heldBytes
		m.held = nil
	}
}

// leaveSteady converts f to the general form, if it is steady.
func (f *family) leaveSteady(e *effects) {
	if !f.isSteady() {
		return
	}
	f.load(make([]replica, 0, 2))
	e.bytes += int64(len(f.replicas)) * replicaBytes
	for _, m := range f.members {
		m.load(nil)
		e.bytes += int64(cap(m.held)) * heldBytes
		*m.slot = Slot{}
	}
	f.steady.size = 0
}

// load updates a steady family, or a copy of it, from f.steady. It appends the replicas to buf.
func (f *family) load(buf []replica) {
	p := f.steady
	f.storedTo, f.every, f.touched, f.idle, f.aligned = p.storedTo, p.every, p.touched, p.idle, p.aligned
	f.replicas = append(buf, replica{cadence: p.elected, id: p.electedID, quality: healthy, overlaps: f.electedOverlaps})
	if p.standbyID != 0 {
		f.replicas = append(f.replicas, replica{cadence: p.standby, id: p.standbyID, quality: healthy, overlaps: true})
	}
	if f.standbyFirst {
		slices.Reverse(f.replicas)
	}
}

// load updates a member of a steady family, or a copy of it, from its slot. It appends the held
// samples to buf.
func (m *Member) load(buf []heldSample) {
	s, p := m.slot, m.slot.steady
	m.lastT, m.lastV, m.trend, m.held = p.storedTo, s.lastV, s.trend, buf
	if p.standbyID != 0 {
		m.held = append(m.held, heldSample{t: s.standbyT, v: s.standbyV, by: p.standbyID, quality: healthy, fell: s.standbyFell})
	}
	if s.hasOwn {
		m.held = append(m.held, heldSample{t: p.elected.newest, v: s.ownV, by: p.electedID, quality: healthy, fell: s.ownV < s.lastV})
		if s.ownFirst {
			slices.Reverse(m.held)
		}
	}
}

// familyView reads families in either form without modifying them or allocating memory.
type familyView struct {
	family   family
	member   Member
	replicas [2]replica
	held     [2]heldSample
}

// ofFamily returns f in the general form, except for its members. The result is valid until the
// next call.
func (v *familyView) ofFamily(f *family) *family {
	if !f.isSteady() {
		return f
	}
	v.family = *f
	v.family.load(v.replicas[:0])
	return &v.family
}

// ofMember is like ofFamily for a member.
func (v *familyView) ofMember(m *Member) *Member {
	if !m.family.isSteady() {
		return m
	}
	v.member = *m
	v.member.load(v.held[:0])
	return &v.member
}
