// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package exemplars

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

func selectAll(t *testing.T, from storage.ExemplarQueryable) []exemplar.QueryResult {
	q, err := from.ExemplarQuerier(t.Context())
	require.NoError(t, err)
	all := []*labels.Matcher{labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+")}
	found, err := q.Select(math.MinInt64, math.MaxInt64, all)
	require.NoError(t, err)
	return found
}

// isTakenByOlder reports whether ls has an exemplar at ts that is not its newest. Prometheus drops
// another exemplar with that timestamp without an error.
func isTakenByOlder(stored []exemplar.QueryResult, ls labels.Labels, ts int64) bool {
	for _, r := range stored {
		newest := r.Exemplars[len(r.Exemplars)-1]
		for _, x := range r.Exemplars {
			if labels.Equal(r.SeriesLabels, ls) && x.Ts == ts && ts < newest.Ts {
				return true
			}
		}
	}
	return false
}

// With a window, the ring accepts, evicts and returns the same exemplars as Prometheus's storage,
// also after it was resized or loaded from a snapshot.
func TestWindowAsInPrometheus(t *testing.T) {
	for _, seed := range testseed.List(t, 3) {
		rng := rand.New(rand.NewPCG(uint64(seed), 18))
		size, window := int64(30), int64(20)
		ring := NewRing(nil)
		ring.Resize(size)
		created, err := tsdb.NewCircularExemplarStorage(size, tsdb.NewExemplarMetrics(nil), window)
		require.NoError(t, err)
		stock := created.(*tsdb.CircularExemplarStorage)
		verdicts := map[bool]int{}
		for i := range int64(3000) {
			switch rng.IntN(100) {
			case 0:
				window = []int64{0, 1, 20, 1000}[rng.IntN(4)]
				stock.SetOutOfOrderTimeWindow(window)
			case 1:
				size = 5 + rng.Int64N(40)
				stock.Resize(size)
				ring.Resize(size)
			case 2:
				ring.Reset(size, ring.Copy())
			}
			ls := labels.FromStrings("__name__", fmt.Sprint("m", rng.IntN(4)))
			x := exemplar.Exemplar{
				Ts: i/4 - rng.Int64N(40), HasTs: true, Value: float64(rng.IntN(3)),
				Labels: labels.FromStrings("trace_id", fmt.Sprint(i)),
			}
			if isTakenByOlder(selectAll(t, stock), ls, x.Ts) {
				continue
			}
			accepted := stock.AddExemplar(ls, x) == nil
			verdicts[accepted]++
			require.Equal(t, accepted, ring.AddWithin(ls, x, time.Duration(window)*time.Millisecond), "step %d", i)
			require.Equal(t, selectAll(t, stock), selectAll(t, ring), "step %d", i)
		}
		require.Greater(t, verdicts[true], 300)
		require.Greater(t, verdicts[false], 300)
	}
}

func TestAcknowledgedExemplarIsStoredOnce(t *testing.T) {
	ring := NewRing(nil)
	ring.Resize(10)
	ls := labels.FromStrings("__name__", "m")
	at := func(ts int64, v float64) exemplar.Exemplar { return exemplar.Exemplar{Ts: ts, Value: v, HasTs: true} }
	for _, window := range []time.Duration{time.Second, time.Second, 0} {
		for _, x := range []exemplar.Exemplar{at(20, 1), at(10, 2), at(10, 1)} {
			require.True(t, ring.AddWithin(ls, x, window))
		}
	}
	require.False(t, ring.AddWithin(ls, at(math.MinInt64, 1), time.Second))
	require.Equal(t, []exemplar.Exemplar{at(10, 1), at(10, 2), at(20, 1)}, selectAll(t, ring)[0].Exemplars)
}

func TestScrapeTimeDoesNotMakeExemplarNew(t *testing.T) {
	ring := NewRing(nil)
	ring.Resize(10)
	ls := labels.FromStrings("__name__", "m")
	require.True(t, ring.Add(ls, exemplar.Exemplar{Ts: 10, Value: 1, HasTs: true}))
	require.True(t, ring.IsNewest(ls, exemplar.Exemplar{Ts: 20, Value: 1}))
	require.False(t, ring.IsNewest(ls, exemplar.Exemplar{Ts: 20, Value: 2}))
	require.False(t, ring.IsNewest(ls, exemplar.Exemplar{Ts: 20, Value: 1, HasTs: true}))
}

// Add is AddWithin without an out-of-order window.
func (e *Ring) Add(ls labels.Labels, x exemplar.Exemplar) bool { return e.AddWithin(ls, x, 0) }

// AddWithin adds one exemplar as a log entry would.
func (e *Ring) AddWithin(ls labels.Labels, x exemplar.Exemplar, window time.Duration) bool {
	return e.AddAll([]Hashed{Hash(ls, x)}, window) == 0
}
