// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// step generates and applies a random operation, which consists of one or more entries.
func (w *twin) step() {
	switch k := between(w, 0, 99); {
	case k < 5:
		w.stepDelete()
	case k < 8:
		w.stepCutoff()
	case k < 11:
		w.stepSettings()
	case k < 13:
		w.n++
		w.model.next(w, (*twinModel).endGracePeriod)
		w.apply(entry.EncodeClean(fmt.Sprint("clean-", w.n)), nil, false)
	case k < 14:
		w.apply(entry.EncodeNoop(), nil, false)
	case k < 16:
		w.stepShipped()
	case k < 20:
		w.stepImport()
	case k < 21:
		w.now -= between(w, 0, 100*minute)
		if w.chance(20) {
			w.now -= 400 * minute // Far enough back that the retention cutoff must be lowered too.
		}
		t := w.now
		w.model.next(w, func(m *twinModel) { m.clockBack(t) })
		w.apply(entry.EncodeClockBack(t), nil, false)
	case k < 23:
		w.stepLowerCutoff()
	case k >= 70 && k < 78 && w.model.settings.MinVersion >= levelErasure:
		w.stepErase()
	case k >= 98 && w.model.settings.MinVersion >= levelForget:
		w.stepForget()
	case k >= 93 && k < 98, k >= 80 && w.gracePeriods:
		w.stepExpiry()
	case k < 28 && w.previous != nil:
		w.stepAppend(slices.Clone(w.previous)) // A client retries its previous request.
	default:
		w.now += between(w, 0, 10*minute)
		w.previous = w.drawSamples()
		if w.level > twinLevel {
			w.previous = w.drawMarkers(w.previous)
		}
		w.stepAppend(slices.Clone(w.previous))
	}
}

func (w *twin) stepDelete() {
	w.n++
	d := entry.Delete{ID: fmt.Sprint("delete-", w.n), Mint: w.now - between(w, 0, 300*minute)}
	d.Maxt = d.Mint + between(w, 0, 120*minute)
	if w.chance(25) {
		d.Mint, d.Maxt = storage.NoTime, 1<<62
	}
	for range between(w, 1, 2) {
		d.Selectors = append(d.Selectors, []*labels.Matcher{
			labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, fmt.Sprintf("m[%d%d]", between(w, 0, 3), between(w, 0, 3))),
			labels.MustNewMatcher(labels.MatchEqual, "g", fmt.Sprint(between(w, 0, 2))),
		})
	}
	e := entry.EncodeDelete(d)
	w.model.next(w, func(m *twinModel) { m.delete(d) })
	w.apply(e, nil, false)
	if w.chance(20) { // A retry, which must have no effect.
		w.apply(e, nil, false)
	}
}

func (w *twin) stepCutoff() {
	t := storage.NoTime // Only drops idle series.
	if w.chance(50) {
		t = w.now - 400*minute - between(w, 0, 100*minute)
	}
	if w.chance(70) {
		w.model.next(w, func(m *twinModel) { m.retain(t) })
		w.apply(entry.EncodeCutoff(t), nil, false)
		return
	}
	c := entry.GuardedCutoff{To: t, Seen: uint64(max(0, len(w.log)-between(w, 0, 30)))}
	if w.model.lastImport <= c.Seen {
		w.model.next(w, func(m *twinModel) { m.retain(t) })
	} else {
		w.events["cutoff overtaken by an import"]++
	}
	w.apply(entry.EncodeGuardedCutoff(c), nil, false)
}

// stepLowerCutoff lowers the cutoff. Usually it first raises the cutoff close to the newest
// samples, so that the replicas hold expired samples in different tiers. It often imports old
// blocks afterwards.
func (w *twin) stepLowerCutoff() {
	if w.chance(70) {
		t := w.now - between(w, 30*minute, 200*minute)
		w.model.next(w, func(m *twinModel) { m.retain(t) })
		w.apply(entry.EncodeCutoff(t), nil, false)
		for _, r := range w.replicas {
			w.disturb(r)
		}
	}
	t := oneOf(w, []int64{storage.NoTime, w.now - between(w, 200*minute, 800*minute)})
	w.model.next(w, func(m *twinModel) { m.lowerCutoff(t) })
	w.apply(entry.EncodeLowerCutoff(t), nil, false)
	if w.chance(50) {
		w.stepImport()
	}
}

func (w *twin) stepSettings() {
	level := w.model.settings.MinVersion
	if w.chance(20) {
		level = w.level // As if the last node had been upgraded.
	}
	w.settings(entry.Settings{
		MinVersion:       level,
		OutOfOrderWindow: time.Duration(oneOf(w, []int{0, 30, 180})) * time.Minute,
		MaxExemplars:     oneOf(w, []int64{0, 20, 50}),
		ClusterID:        oneOf(w, []string{"", "twin", "other"}),
	})
}

func (w *twin) settings(s entry.Settings) {
	w.model.next(w, func(m *twinModel) { m.applySettings(s) })
	w.apply(entry.EncodeSettings(s), nil, false)
}

func (w *twin) stepShipped() {
	s := entry.Shipped{Positions: map[string]uint64{}}
	for range between(w, 0, 2) {
		s.Positions[fmt.Sprint("remote-", between(w, uint64(0), 2))] = between(w, uint64(0), 1000)
	}
	if w.chance(20) {
		s.Forget = []string{fmt.Sprint("remote-", between(w, 0, 2))}
	}
	w.model.next(w, func(m *twinModel) { m.applyShipped(s) })
	w.apply(entry.EncodeShipped(s), nil, false)
}

// stepAppend encodes samples like a proposer with an outdated series table, identifying some series
// by ID and some by labels.
func (w *twin) stepAppend(gs []genSample) {
	withLabels := 15
	if w.chance(40) { // Only floats of known series, like most real entries.
		withLabels = 0
		gs = slices.DeleteFunc(gs, func(g genSample) bool { return g.sample.H != nil || g.sample.FH != nil || w.model.ids[g.series] == 0 })
	}
	e, unknown := w.buildAppend(gs, withLabels)
	if !unknown && w.chance(3) {
		id := oneOf(w, []uint64{0, w.model.nextID, w.model.nextID + 5000})
		e.Known.Add(refOf(id), w.drawSample(0, w.now))
		unknown = true
		w.events["nonexistent ID used"]++
	}
	w.addExtras(e)
	level := w.model.settings.MinVersion
	if level >= levelHADedup && level <= twinLevel && w.chance(60) {
		e.Replica = oneOf(w, []string{"a", "a", "b", "b", "c"})
	}
	if w.chance(40) {
		e.Claim = w.drawWriteOptions()
	}
	if w.model.settings.MinVersion >= levelScrapedSeries && w.chance(60) {
		e.Claim = entry.WriteOptions{Slot: entry.ScrapeSlot{
			Target: between(w, uint64(1), 3), By: 1, At: w.now - oneOf(w, []int64{0, 0, 0, 20 * minute}), Every: twinInterval,
			Job: "job", TrackTimestamps: w.chance(50),
		}}
	}
	if e.OnlyKnownFloats() && e.Len() > 0 && e.Replica == "" {
		w.events["only floats of known series"]++
	}
	if w.chance(5) {
		late := *e
		late.Claim.Term = 2
		w.apply(late.Encode(), nil, false)
		w.events["entry with an expired fencing term"]++
	}
	if w.replicas[0].f.isSlotTaken(e.Claim.Slot) { // The other replicas must reach the same result.
		w.apply(e.Encode(), nil, false)
		w.events["scrape of a slot that was taken"]++
		return
	}
	if unknown {
		w.apply(e.Encode(), nil, true) // The whole entry is rejected.
		w.model.forgetDroppedIDs()
		if !w.chance(70) {
			return
		}
		claim := e.Claim
		e, _ = w.buildAppend(gs, 100)
		e.Claim = claim
		w.events["sent again with labels"]++
	}
	var want []Rejection
	w.model.next(w, func(m *twinModel) { want = m.append(e) })
	w.apply(e.Encode(), want, false)
	w.model.learnIDs()
}

// buildAppend builds an entry from samples. About withLabels percent of them identify their series
// by labels even if the ID is known.
func (w *twin) buildAppend(gs []genSample, withLabels int) (e *entry.Append, unknown bool) {
	e = &entry.Append{}
	positions := map[int]int{}
	for _, g := range gs {
		if id := w.model.ids[g.series]; id != 0 && !w.chance(withLabels) {
			if w.model.table[g.series] == nil || w.model.table[g.series].id != id {
				unknown = true
				w.events["dropped ID used"]++
			}
			e.Known.Add(refOf(id), g.sample)
			continue
		}
		p, ok := positions[g.series]
		if !ok {
			p = len(e.Series)
			positions[g.series] = p
			e.Series = append(e.Series, refSeries(p, seriesLabels(g.series)))
		}
		e.Fresh.Add(refOf(uint64(p)), g.sample)
	}
	return e, unknown
}
