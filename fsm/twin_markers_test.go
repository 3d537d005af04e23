// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

// minMarkerEntries is the length of the log that the pinned seeds of TestTwinMarkers need.
const minMarkerEntries = 160

// TestTwinMarkers is TestTwin at the level that records scraped series and stores lone markers. It
// has more stale markers, and no HA replicas.
func TestTwinMarkers(t *testing.T) {
	runs := envInt("DEUCALION_RUNS", 3)
	if testing.Short() {
		runs = 1
	}
	for _, seed := range testseed.List(t, runs) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := newTwin(t, seed)
			w.level = levelScrapedSeries
			w.run(max(envInt("DEUCALION_TWIN_ENTRIES", 0), minMarkerEntries))
			t.Log(w.events)
		})
	}
}

// drawMarkers makes some samples current, and some of them stale markers.
func (w *twin) drawMarkers(gs []genSample) []genSample {
	seen := map[[2]int64]bool{}
	var out []genSample
	for _, g := range gs {
		if w.chance(50) {
			g.sample.T, g.sample.ST = w.now, 0
		}
		if w.chance(20) {
			g.sample = storage.Sample{T: g.sample.T, V: math.Float64frombits(value.StaleNaN)}
		}
		if key := [2]int64{int64(g.series), g.sample.T}; !seen[key] {
			seen[key], out = true, append(out, g)
		}
	}
	return out
}

// modelTarget is the record of a scrape target.
type modelTarget struct {
	at, newest, previous int64
	ids                  map[uint64]bool
}

// beginAppend sets the fields of the model that describe the entry e.
func (m *twinModel) beginAppend(e *entry.Append) {
	slot := e.Claim.Slot
	m.scrape, m.slot, m.lone, m.unended = nil, slot, map[int]int64{}, nil
	m.storesLone = m.settings.MinVersion >= levelLoneMarkers && (slot.Job != "" || slot.Target == 0)
	if slot.Job == "" {
		return
	}
	m.scrape = m.targets[slot.Target]
	m.repeated = m.scrape != nil && slot.At == m.scrape.at
	switch {
	case m.scrape == nil:
		m.scrape = &modelTarget{slot.At, slot.At, slot.At - 1, map[uint64]bool{}}
		m.targets[slot.Target] = m.scrape
	case slot.At > m.scrape.at:
		m.scrape.at, m.scrape.previous, m.scrape.newest = slot.At, m.scrape.newest, max(m.scrape.newest, slot.At)
	}
}

func (m *twinModel) isMarkerDue(s int, t int64) bool {
	committed := func(at int64) string {
		if m.written[[2]int64{int64(s), at}] {
			return ""
		}
		return stripStart(m.samples[s][at])
	}
	row := m.table[s]
	if row == nil {
		return m.forgottenTo >= t-neighborReach && slices.ContainsFunc(slices.Collect(maps.Keys(m.samples[s])), func(at int64) bool {
			return at >= t-neighborReach && at < t && committed(at) != "" && committed(at) != "stale"
		})
	}
	if m.repeated && row.lastT == t && m.scrape.ids[row.id] {
		m.unended = append(m.unended, row.id)
	}
	takenOver := row.lastT > m.scrape.previous && m.slot.At == m.scrape.at
	return row.lastT < t && !takenOver && (m.scrape.ids[row.id] || committed(row.lastT) != "stale")
}

// finishAppend records the series of a scrape, and forgets those that only have a stale marker. The
// table is so small that they never wait.
func (m *twinModel) finishAppend(samples []genSample) {
	tracked := m.unended
	for _, g := range samples {
		row := m.table[g.series]
		if m.scrape == nil || row == nil || m.slot.At < m.scrape.at && row.lastT != g.sample.T {
			continue
		}
		if delete(m.scrape.ids, row.id); !g.sample.IsStale() && (g.sample.T == m.slot.At || m.slot.TrackTimestamps) {
			tracked, m.scrape.newest = append(tracked, row.id), max(m.scrape.newest, g.sample.T)
		}
	}
	for _, id := range tracked {
		m.scrape.ids[id] = true
	}
	maps.DeleteFunc(m.targets, func(_ uint64, x *modelTarget) bool { return len(x.ids) == 0 })
	for s, t := range m.lone {
		if m.table[s].lastT == t {
			m.drop(s)
			delete(m.lastT, s)
			m.storedTo = max(m.storedTo, t, m.minValidTime()-1)
			m.events["lone marker stored"]++
		}
	}
}

// pruneTargets removes dropped series and outdated targets.
func (m *twinModel) pruneTargets(dropped uint64) {
	maps.DeleteFunc(m.targets, func(_ uint64, x *modelTarget) bool {
		delete(x.ids, dropped)
		return len(x.ids) == 0 || x.at+twinInterval < m.minValidTime()
	})
}

func (w *twin) compareTargets(r *replica) {
	got := map[uint64]*modelTarget{}
	for _, item := range scrapedTargets.List(r.f) {
		x := item.Value
		got[x.slot.Target] = &modelTarget{x.slot.At, x.newest, x.previous, map[uint64]bool{}}
		for id := range x.series.All() {
			got[x.slot.Target].ids[id] = true
		}
	}
	require.Equal(w, w.model.targets, got, "%s: scraped targets", r.name)
}
