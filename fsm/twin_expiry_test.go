// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage/expiry"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

// stepExpiry advances the cutoffs of the retention policy, or replaces or removes the policy. It
// often imports blocks afterwards, whose samples may have expired under either policy.
func (w *twin) stepExpiry() {
	old := w.model.retention
	p, previous := old.Policy, old.Previous()
	times := expiry.Times{Local: 2 * time.Hour}
	if w.recordsTimes {
		times.Local = oneOf(w, []time.Duration{time.Hour, 2 * time.Hour, expiry.Forever})
	}
	if len(p) == 0 || w.chance(60) {
		if p = w.drawPolicy(); w.gracePeriods {
			previous = old.ReplacedBy(p, times, w.now)
		}
	}
	if len(previous) > 0 && w.chance(40) {
		previous = previous[1:]
	}
	s := expiry.NewState(p, times, previous, w.now)
	if !w.recordsTimes {
		s.Times = expiry.Times{}
	}
	w.model.next(w, func(m *twinModel) { m.setPolicy(s) })
	w.apply(encodeState(s), nil, false)
	if w.gracePeriods && w.chance(15) {
		before := w.now - between(w, 0, 300*minute)
		w.model.next(w, func(m *twinModel) { m.purge(before) })
		w.apply(entry.EncodePurge(before), nil, false)
	}
	if w.chance(40) {
		w.stepImport()
	}
}

// drawPolicy generates a policy whose selectors overlap.
func (w *twin) drawPolicy() (p expiry.Policy) {
	retention := func() time.Duration {
		return oneOf(w, []time.Duration{20 * time.Minute, time.Hour, 150 * time.Minute, 5 * time.Hour, expiry.Forever})
	}
	for range between(w, 0, 4) {
		matchers := []*labels.Matcher{
			labels.MustNewMatcher(labels.MatchRegexp, "__name__", fmt.Sprintf("m[%d%d]", between(w, 0, 3), between(w, 0, 3))),
			labels.MustNewMatcher(oneOf(w, []labels.MatchType{labels.MatchEqual, labels.MatchNotEqual}), "g", fmt.Sprint(between(w, 0, 2))),
		}
		p = append(p, expiry.Rule{Matchers: oneOf(w, [][]*labels.Matcher{matchers, matchers[:1], matchers[1:]}), Retention: retention()})
	}
	if len(p) > 0 && w.chance(40) {
		p = append(p, expiry.Rule{Retention: retention()})
	}
	return p
}

// TestTwinGracePeriods is TestTwin with frequent changes of the retention, which have undo windows. It
// runs with the entries of levelGracePeriod, and with those that record the retention times.
func TestTwinGracePeriods(t *testing.T) {
	for _, recordsTimes := range []bool{false, true} {
		w := newTwin(t, testseed.List(t, 1)[0])
		w.gracePeriods, w.recordsTimes = true, recordsTimes
		w.run(120)
		require.Positive(t, w.events["hidden sample shown again"])
	}
}

func encodeState(s expiry.State) []byte {
	if s.Times.Known() {
		return entry.EncodeRetention(entry.Retention{State: s})
	}
	if s.Grace == nil {
		return entry.EncodeExpiry(entry.Expiry{Policy: s.Policy})
	}
	return entry.EncodeGracePeriod(entry.GracePeriod{State: s})
}

// setPolicy removes the removable samples permanently, so they cannot reappear under a later policy.
func (m *twinModel) setPolicy(next expiry.State) {
	for s := range numSeries {
		if m.policyCutoff(s, next.Removable()) < m.policyCutoff(s, m.retention.Removable()) {
			m.events["retention rule relaxed"]++
		}
	}
	if next.Hiding().Hash() != m.retention.Hiding().Hash() {
		delete(m.values, kv.PurgedBefore.Name())
	}
	delete(m.values, kv.RetentionPolicy.Name())
	delete(m.values, kv.RetentionGrace.Name())
	switch m.retention = next; {
	case next.Times.Known():
		m.values[kv.RetentionState.Name()] = payloadOf(encodeState(next))
	case next.Grace != nil:
		m.values[kv.RetentionGrace.Name()] = payloadOf(encodeState(next))
	case len(next.Policy) > 0:
		m.values[kv.RetentionPolicy.Name()] = payloadOf(encodeState(next))
	}
	m.removeIf(m.hasExpired)
}

func (m *twinModel) removeIf(expired func(s int, t int64) bool) {
	for s, ts := range m.samples {
		for t := range ts {
			if expired(s, t) {
				m.remove(s, t)
				m.events["sample expired by a rule"]++
			}
		}
	}
}

func (m *twinModel) removeHidden(before int64) {
	if r, ok := m.retention.Deferred(); ok {
		m.retain(min(r.Cutoff, before))
	}
	m.removeIf(func(s int, t int64) bool { return t < before && m.isHidden(s, t) })
}

func (m *twinModel) purge(before int64) {
	m.removeHidden(before)
	m.values[kv.LastPurge.Name()] = binary.AppendUvarint(nil, uint64(m.index))
	m.values[kv.PurgedBefore.Name()] = fmt.Append(nil, before)
}

func (m *twinModel) endGracePeriod() {
	if m.retention.Grace != nil {
		m.removeHidden(math.MaxInt64)
		m.setPolicy(expiry.State{Policy: m.retention.Policy, Times: m.retention.Times})
	}
}

// updateVisibility records in the history which samples the current entry hides or shows.
func (m *twinModel) updateVisibility() {
	for s, ts := range m.samples {
		cutoff := m.policyCutoff(s, m.retention.Hiding())
		for t, text := range ts {
			versions := m.history[s][t]
			if last := &versions[len(versions)-1]; t < cutoff {
				last.to = min(last.to, m.index)
			} else if last.to != math.MaxInt64 {
				m.history[s][t] = append(versions, sampleVersion{text, m.index, math.MaxInt64})
				m.events["hidden sample shown again"]++
			}
		}
	}
}

func (m *twinModel) isHidden(s int, t int64) bool { return t < m.policyCutoff(s, m.retention.Hiding()) }

func (m *twinModel) hasExpired(s int, t int64) bool {
	return t < m.policyCutoff(s, m.retention.Removable())
}

// discards reports whether a sample is accepted without effect: it has expired, and its series may
// already have had a sample at that time.
func (m *twinModel) discards(s int, t int64) bool {
	return m.hasExpired(s, t) && (t <= m.storedTo || m.table[s] != nil && t <= m.table[s].lastT)
}

// policyCutoff returns the cutoff of the first rule that matches a series.
func (*twinModel) policyCutoff(s int, p expiry.Policy) int64 {
	for _, r := range p {
		if !slices.ContainsFunc(r.Matchers, func(x *labels.Matcher) bool { return !x.Matches(seriesLabels(s).Get(x.Name)) }) {
			return r.Cutoff
		}
	}
	return expiry.NoCutoff
}
