// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"math"
	"strconv"

	"github.com/deucaliondb/deucalion/fsm/dedup"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage"
)

func (w *twin) stepForget() {
	x := entry.Forget{Before: w.now - between(w, 0, 90*minute), Metric: oneOf(w, []string{"", "m0", "m1", "m2"})}
	w.model.next(w, func(m *twinModel) { m.forget(x) })
	w.apply(entry.EncodeForget(x), nil, false)
}

func (m *twinModel) forget(x entry.Forget) {
	for s, row := range m.table {
		if !x.Matches(seriesLabels(s), row.lastT) || row.owner != "" && row.lastT >= m.maxT-60*minute {
			continue
		}
		m.storedTo = max(m.storedTo, row.lastT, m.minValidTime()-1)
		m.setForgottenTo(max(m.forgottenTo, row.lastT))
		m.drop(s)
		delete(m.lastT, s)
		m.events["series forgotten"]++
	}
}

func (m *twinModel) setForgottenTo(t int64) {
	m.forgottenTo, m.values[kv.ForgottenTo.Name()] = t, strconv.AppendInt(nil, t, 10)
}

// coveredByStored reports whether a replica's sample for a forgotten series is redundant.
func (m *twinModel) coveredByStored(s int, t int64) bool {
	if row := m.table[s]; t > m.forgottenTo || t < m.minValidTime() || row != nil && t <= row.lastT {
		return false
	}
	around := func(at int64) (before, after int64) {
		before, after = storage.NoTime, math.MaxInt64
		for t, old := range m.samples[s] {
			switch {
			case t < at-neighborReach, t > at+neighborReach, t != at && stripStart(old) == "stale":
			case m.written[[2]int64{int64(s), t}]: // Not committed yet, so invisible to the lookup.
			case t < at:
				before = max(before, t)
			default:
				after = min(after, t)
			}
		}
		return before, after
	}
	before, after := around(t)
	if after == math.MaxInt64 {
		return false
	}
	_, next := around(after + 1)
	previous := storage.NoTime
	if before != storage.NoTime {
		previous, _ = around(before)
	}
	return dedup.IsCovered(t, previous, before, after, next)
}
