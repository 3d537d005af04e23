// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Tracker holds the elections of all families. The zero value is empty.
//
// Only the apply goroutine modifies it, and must hold the write lock while it does. It keeps the
// lock until it has stored the released samples, so that a query finds them in one of the two
// places.
type Tracker struct {
	sync.RWMutex

	families []listed             // In order of creation, which makes sweeps deterministic.
	byKey    map[uint64]*family   // The families that can have several members.
	byName   map[string][]*family // By seriesutil.BaseName.
	emptied  bool                 // Whether families and byName include families without members.
	members  atomic.Int64
	bytes    atomic.Int64
	effects  effects
}

// listed is a family in Tracker.families. It repeats family.steady, because a sweep reads nothing
// else of a steady family.
type listed struct {
	*family
	steady *steadyFamily
}

// effects collects the results of the decisions of a family, and says which rules apply to them.
type effects struct {
	released []Release
	bytes    int64 // Change in heap memory.
	strict   bool  // See Tracker.SetStrict.
}

// SetStrict enables the rules of log format level 12 for the following calls. Snapshots do
// not contain the setting.
func (t *Tracker) SetStrict(strict bool) { t.effects.strict = strict }

// The heap memory of a family and of a member, including their entries in the indexes.
const (
	familyBytes = int64(unsafe.Sizeof(family{})+unsafe.Sizeof(steadyFamily{})) + 32
	memberBytes = int64(unsafe.Sizeof(Member{})) + 12
	keyBytes    = 32
)

// Len returns the number of members. It needs no lock.
func (t *Tracker) Len() int64 { return t.members.Load() }

// IsEmpty reports whether t has no members. It needs no lock.
func (t *Tracker) IsEmpty() bool { return t.members.Load() == 0 }

// MemoryBytes returns the heap memory of t. It needs no lock.
func (t *Tracker) MemoryBytes() int64 { return t.bytes.Load() }

// begin returns the effects of a new operation, which must end with finish.
func (t *Tracker) begin() *effects {
	t.effects.released = t.effects.released[:0]
	return &t.effects
}

func (t *Tracker) finish() []Release {
	if t.effects.bytes != 0 {
		t.bytes.Add(t.effects.bytes)
		t.effects.bytes = 0
	}
	return t.effects.released
}

// Find returns the member for a series that is not in the series table, or nil.
func (t *Tracker) Find(ls labels.Labels) *Member {
	if key, grouped := seriesutil.FamilyKey(ls); grouped && t.byKey[key] != nil {
		for _, m := range t.byKey[key].members {
			if m.ID == 0 && labels.Equal(m.Labels, ls) {
				return m
			}
		}
	}
	return nil
}

// Join adds a series that has no member yet. id is its ID in the series table or 0, and lastT the
// timestamp of its newest sample.
func (t *Tracker) Join(ls labels.Labels, id uint64, lastT int64) *Member {
	key, grouped := seriesutil.FamilyKey(ls)
	f := t.byKey[key]
	if !grouped || f == nil || len(f.members) == maxMembers {
		joinable := grouped && f == nil
		f = newFamily()
		f.joinable = joinable
		t.addFamily(f, ls)
	}
	f.leaveSteady(&t.effects)
	t.finish()
	m := newMember(ls, id, lastT)
	t.addMember(f, m)
	return m
}

// addFamily adds a family to which the series ls belongs.
func (t *Tracker) addFamily(f *family, ls labels.Labels) {
	if t.byKey == nil {
		t.byKey, t.byName = map[uint64]*family{}, map[string][]*family{}
	}
	name := seriesutil.BaseName(ls.Get(model.MetricNameLabel))
	t.families, t.byName[name] = append(t.families, listed{f, f.steady}), append(t.byName[name], f)
	t.bytes.Add(familyBytes)
	if f.joinable {
		key, _ := seriesutil.FamilyKey(ls)
		t.byKey[key] = f
		t.bytes.Add(keyBytes)
	}
}

func (t *Tracker) addMember(f *family, m *Member) {
	m.family, m.role = f, uint32(seriesutil.FamilyRole(m.Labels))
	f.members = append(f.members, m)
	t.members.Add(1)
	t.bytes.Add(memberBytes)
}

// Observe processes a sample that a replica has sent. clock is the newest timestamp in the whole
// state. sentTo also counts the samples of standbys, and so shows the lag of the elected replica.
// The released samples may include x and those of other members, and are valid until the next call.
func (t *Tracker) Observe(m *Member, x storage.Sample, by Replica, clock, sentTo int64) (Verdict, []Release) {
	f, e := m.family, t.begin()
	f.leaveSteady(e)
	f.touched, f.idle = period(clock), 0
	h, before := m.describe(x, by), f.storedTo
	verdict := f.observe(m, h, max(clock, sentTo), e)
	// Checking only once per scrape keeps the work linear in the size of the family.
	if f.storedTo != before && h.full == nil && f.canBeSteady() {
		f.enterSteady(e)
	}
	return verdict, t.finish()
}

// Remove forgets a series and its held samples.
func (t *Tracker) Remove(m *Member) {
	f, e := m.family, &t.effects
	f.leaveSteady(e)
	m.discardIf(func(*heldSample) bool { return true }, e)
	e.bytes -= memberBytes + int64(cap(m.held))*heldBytes
	f.members = slices.DeleteFunc(f.members, func(x *Member) bool { return x == m })
	t.members.Add(-1)
	if len(f.members) == 0 { // Compact removes the family from the lists.
		f.setEpochs(nil, e)
		e.bytes -= familyBytes + int64(len(f.replicas))*replicaBytes
		if f.joinable {
			key, _ := seriesutil.FamilyKey(m.Labels)
			delete(t.byKey, key)
			e.bytes -= keyBytes
		}
		t.emptied = true
	}
	t.finish()
}

// VacateSlot moves the state of m out of its Slot, so that Member.Attach can give it another one. It
// has no effect on any verdict.
func (t *Tracker) VacateSlot(m *Member) {
	m.family.leaveSteady(&t.effects)
	t.finish()
}

// Compact frees the families whose members have all been removed.
func (t *Tracker) Compact() {
	if !t.emptied {
		return
	}
	isEmpty := func(f *family) bool { return len(f.members) == 0 }
	t.families, t.emptied = slices.DeleteFunc(t.families, func(f listed) bool { return isEmpty(f.family) }), false
	for name, all := range t.byName {
		if !slices.ContainsFunc(all, isEmpty) {
			continue
		}
		// Queries may be reading the old list.
		if t.byName[name] = slices.DeleteFunc(slices.Clone(all), isEmpty); len(t.byName[name]) == 0 {
			delete(t.byName, name)
		}
	}
	if len(t.families) < cap(t.families)/4 {
		t.shrink()
	}
}

// shrink reallocates the indexes, which would otherwise keep the size of the largest burst.
func (t *Tracker) shrink() {
	byName := make(map[string][]*family, len(t.byName))
	for name, all := range t.byName {
		byName[name] = slices.Clone(all)
	}
	t.families, t.byKey, t.byName = slices.Clone(t.families), maps.Collect(maps.All(t.byKey)), byName
}

// Delete discards the held samples that a delete covers, so that they cannot be stored later.
func (t *Tracker) Delete(d storage.Deletion) {
	covered := func(h *heldSample) bool { return d.Mint <= h.t && h.t <= d.Maxt }
	var view familyView
	for _, f := range t.families {
		for _, m := range f.members {
			if slices.ContainsFunc(view.ofMember(m).held, func(h heldSample) bool { return covered(&h) }) && d.Matches(m.Labels) {
				f.leaveSteady(&t.effects)
				m.discardIf(covered, &t.effects)
			}
		}
	}
	t.finish()
}

// LowerTimes clamps all timestamps to at, after the clocks were set back. It discards the held
// samples that are newer.
func (t *Tracker) LowerTimes(at int64) {
	for _, f := range t.families {
		f.leaveSteady(&t.effects)
		f.storedTo, f.epochStart, f.gaplessSince, f.touched = min(f.storedTo, at), min(f.epochStart, at), min(f.gaplessSince, at), period(at)
		f.setEpochs(nil, &t.effects)
		for i := range f.replicas {
			f.replicas[i].newest, f.replicas[i].lag = min(f.replicas[i].newest, at), 0
		}
		for _, m := range f.members {
			if m.lastT > at {
				m.lastT, m.lastV = at, math.NaN()
			}
			m.discardIf(func(h *heldSample) bool { return h.t > at }, &t.effects)
		}
	}
	t.finish()
}
