// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/expiry"
	"github.com/deucaliondb/deucalion/internal/kv"
)

// stepExpiry advances the cutoffs of the retention policy, or replaces or removes the policy. It
// often imports blocks afterwards, whose samples may have expired under either policy.
func (w *twin) stepExpiry() {
	p := w.model.policy
	if len(p) == 0 || w.chance(60) {
		p = w.drawPolicy()
	}
	p = p.At(w.now)
	e := entry.EncodeExpiry(entry.Expiry{Policy: p})
	_, payload, err := entry.Open(e)
	require.NoError(w, err)
	w.model.next(w, func(m *twinModel) { m.setPolicy(p, payload) })
	w.apply(e, nil, false)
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

// setPolicy removes the expired samples permanently, so nothing can reappear under a later policy.
func (m *twinModel) setPolicy(p expiry.Policy, payload []byte) {
	for s := range numSeries {
		if m.policyCutoff(s, p) < m.policyCutoff(s, m.policy) {
			m.events["retention rule relaxed"]++
		}
	}
	if m.policy, m.values[kv.RetentionPolicy.Name()] = p, payload; len(p) == 0 {
		delete(m.values, kv.RetentionPolicy.Name())
	}
	for s, ts := range m.samples {
		for t := range ts {
			if m.hasExpired(s, t) {
				m.remove(s, t)
				m.events["sample expired by a rule"]++
			}
		}
	}
}

func (m *twinModel) hasExpired(s int, t int64) bool { return t < m.policyCutoff(s, m.policy) }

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
