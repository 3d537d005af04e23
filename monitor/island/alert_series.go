// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"

	own "github.com/deucaliondb/deucalion/storage"
)

// An alert that fires on one island can be pending on another, which has reached the target later.
// The two states are separate series of ALERTS, and a merge must not make both visible at once.
// The state that is stored first wins, and the firing samples of all islands go first.

const (
	alertStateLabel = "alertstate"
	// lookback is how long a sample stays visible to queries by default.
	lookback = 5 * time.Minute
)

var otherAlertState = map[string]string{"pending": "firing", "firing": "pending"}

// alertState returns the state of a series of ALERTS, and "" for other series.
func alertState(ls labels.Labels) string {
	if ls.Get(model.MetricNameLabel) != "ALERTS" {
		return ""
	}
	return ls.Get(alertStateLabel)
}

func isPendingAlert(ls labels.Labels) bool { return alertState(ls) == "pending" }

// reconcileAlert returns the local samples of ls without those during which the alert has the other
// state. It may add stale markers up to maxt. The samples of other metrics are returned as they are.
func (s *store) reconcileAlert(ctx context.Context, state storage.Queryable, ls labels.Labels, samples []own.Sample, maxt int64) ([]own.Sample, error) {
	otherState := otherAlertState[alertState(ls)]
	if otherState == "" || len(samples) == 0 {
		return samples, nil
	}
	ls = labels.NewBuilder(ls).Set(alertStateLabel, otherState).Labels()
	mint := samples[0].T - lookback.Milliseconds()
	known, knownErr := readSeries(ctx, state, ls, mint, maxt)
	local, localErr := readSeries(ctx, s.db, ls, mint, maxt)
	// This node's stale markers may not have been imported yet.
	markers := slices.DeleteFunc(filter{}.appendMissing(nil, ls, local, known), func(x own.Sample) bool { return !x.IsStale() })
	other := slices.Concat(known, markers)
	slices.SortFunc(other, func(a, b own.Sample) int { return cmp.Compare(a.T, b.T) })
	return yieldTo(other, samples), errors.Join(knownErr, localErr)
}

// yieldTo returns samples without those at which the series other is visible, and with a stale
// marker wherever other takes over.
func yieldTo(other, samples []own.Sample) (out []own.Sample) {
	for n, x := range samples {
		if len(out) > 0 && out[len(out)-1].T == x.T {
			continue // A marker has taken its place.
		}
		if x.IsStale() {
			out = append(out, x)
			continue
		}
		next := sort.Search(len(other), func(n int) bool { return other[n].T > x.T })
		if next > 0 && !other[next-1].IsStale() && x.T-other[next-1].T < lookback.Milliseconds() {
			continue
		}
		out = append(out, x)
		visibleUntil := x.T + lookback.Milliseconds()
		if n+1 < len(samples) {
			visibleUntil = samples[n+1].T
		}
		if next < len(other) && !other[next].IsStale() && other[next].T <= visibleUntil {
			out = append(out, own.Sample{T: other[next].T, V: math.Float64frombits(value.StaleNaN)})
		}
	}
	return out
}

// readSeries returns the samples of the series with exactly the labels ls.
func readSeries(ctx context.Context, source storage.Queryable, ls labels.Labels, mint, maxt int64) ([]own.Sample, error) {
	q, err := source.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	var matchers []*labels.Matcher
	ls.Range(func(l labels.Label) {
		matchers = append(matchers, labels.MustNewMatcher(labels.MatchEqual, l.Name, l.Value))
	})
	var b sampleBuffer
	set := q.Select(ctx, false, nil, matchers...)
	for set.Next() {
		if labels.Equal(set.At().Labels(), ls) {
			b.load(set.At())
		}
	}
	return b.samples, errors.Join(b.err, set.Err(), q.Close())
}
