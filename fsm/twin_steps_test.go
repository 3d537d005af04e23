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

// step draws the next entry.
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
			w.now -= 400 * minute // the retention has followed the clocks
		}
		t := w.now
		w.model.next(w, func(m *twinModel) { m.clockBack(t) })
		w.apply(entry.EncodeClockBack(t), nil, false)
	case k < 23:
		w.stepLowerCutoff()
	case k < 28 && w.previous != nil:
		w.stepAppend(slices.Clone(w.previous)) // a client sends a request again
	default:
		w.now += between(w, 0, 10*minute)
		w.previous = w.drawSamples()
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
	if w.chance(20) { // must have no effect
		w.apply(e, nil, false)
	}
}

func (w *twin) stepCutoff() {
	t := storage.NoTime // only drops idle series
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
		w.happened["cutoff overtaken by an import"]++
	}
	w.apply(entry.EncodeGuardedCutoff(c), nil, false)
}

// stepLowerCutoff mostly raises the cutoff into the newest samples first, so that the replicas hold
// expired samples in different tiers, and often imports old blocks afterwards.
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
		level = entry.Level // the last node is upgraded
	}
	w.settings(entry.Settings{
		MinVersion:       level,
		OutOfOrderWindow: time.Duration(oneOf(w, []int{0, 30, 180})) * time.Minute,
		MaxExemplars:     oneOf(w, []int64{0, 20, 50}),
		ClusterID:        oneOf(w, []string{"", "twin", "other"}),
	})
}

func (w *twin) settings(s entry.Settings) {
	w.model.next(w, func(m *twinModel) { m.set(s) })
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
	w.model.next(w, func(m *twinModel) { m.ship(s) })
	w.apply(entry.EncodeShipped(s), nil, false)
}

// stepAppend encodes samples as a proposer with an old copy of the series table
// might: some series by id, some with labels.
func (w *twin) stepAppend(gs []genSample) {
	withLabels := 15
	if w.chance(40) { // floats of known series alone, as most entries have
		withLabels = 0
		gs = slices.DeleteFunc(gs, func(g genSample) bool { return g.sample.H != nil || g.sample.FH != nil || w.model.ids[g.series] == 0 })
	}
	e, unknown := w.entry(gs, withLabels)
	if !unknown && w.chance(3) {
		id := oneOf(w, []uint64{0, w.model.nextID, w.model.nextID + 5000})
		e.Known.Add(refOf(id), w.drawSample(0, w.now))
		unknown = true
		w.happened["id of no series named"]++
	}
	w.addExtras(e)
	if w.model.settings.MinVersion >= entry.LevelPairs && w.chance(60) {
		e.Replica = oneOf(w, []string{"a", "a", "b", "b", "c"})
	}
	if w.chance(40) {
		e.Claim = w.drawClaim()
	}
	if e.Plain() && e.Len() > 0 && e.Replica == "" {
		w.happened["floats of known series alone"]++
	}
	if w.chance(5) {
		late := *e
		late.Claim.Term = 2
		w.apply(late.Encode(), nil, false)
		w.happened["entry of a term that is over"]++
	}
	if isSlotTaken(w.replicas[0].f, e.Claim.Slot) { // the others must find the same
		w.apply(e.Encode(), nil, false)
		w.happened["scrape of a slot that was taken"]++
		return
	}
	if unknown {
		w.apply(e.Encode(), nil, true) // refused as a whole
		w.model.forget()
		if !w.chance(70) {
			return
		}
		claim := e.Claim
		e, _ = w.entry(gs, 100)
		e.Claim = claim
		w.happened["sent again with labels"]++
	}
	var want []Refusal
	w.model.next(w, func(m *twinModel) { want = m.append(e) })
	w.apply(e.Encode(), want, false)
	w.model.learn()
}

// entry encodes samples, withLabels percent of them of series that come with their labels.
func (w *twin) entry(gs []genSample, withLabels int) (e *entry.Append, unknown bool) {
	e = &entry.Append{}
	positions := map[int]int{}
	for _, g := range gs {
		if id := w.model.ids[g.series]; id != 0 && !w.chance(withLabels) {
			if w.model.table[g.series] == nil || w.model.table[g.series].id != id {
				unknown = true
				w.happened["dropped id named"]++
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
