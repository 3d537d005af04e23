// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockdedup

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/hatest"
)

const second, hour = hatest.Second, hatest.Hour

func selector(d hatest.Data, from, to int64) Selector {
	return func(_ context.Context, ms ...*labels.Matcher) storage.SeriesSet {
		return d.Matching(ms...).Between(from, to).Set()
	}
}

// merged returns the union of the stored samples and the deduplicated replicas.
func merged(stored hatest.Data, all ...hatest.Data) storage.Queryable {
	return storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) {
		from, to := Widen(mint, maxt)
		m := &Merge{Stored: selector(stored, from, to), MinTime: mint, MaxTime: maxt}
		for _, d := range all {
			m.Replicas = append(m.Replicas, selector(d, from, to))
		}
		return &storage.MockQuerier{SelectMockFunction: func(_ bool, _ *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
			sets := []storage.SeriesSet{stored.Matching(ms...).Between(mint, maxt).Set(), m.Select(context.Background(), ms...)}
			return storage.NewMergeSeriesSet(sets, 0, storage.ChainedSeriesMerge)
		}}, nil
	})
}

// randomReplicas returns replicas of which one at a time fails, often at a window boundary, and a
// replica that never fails.
func randomReplicas(seed uint64, n int, unreachable bool) (all []hatest.Data, healthy hatest.Data) {
	rnd := rand.New(rand.NewPCG(seed, 0))
	rs := make([]hatest.Replica, n+1)
	for i := range rs {
		rs[i] = hatest.Replica{
			Range: hatest.Range{To: 7 * hour}, Seed: rnd.Uint64(), Own: float64(1+(i+int(seed))%4) * 3e6,
			Offset:  []int64{40 * int64(i), rnd.Int64N(hatest.Interval)}[seed%2],
			Latency: []int64{200, 200, 9000}[seed%3],
		}
	}
	for at := 20 * minute; at < 6*hour; {
		length := []int64{15 * second, 40 * second, 4 * minute, 25 * minute, 80 * minute}[rnd.IntN(5)]
		if next := windowOf(at) + window; next-at < 30*minute {
			at = max(at, next-rnd.Int64N(2)*length-rnd.Int64N(20*second))
		}
		outage, fails := hatest.Range{From: at, To: at + length}, rnd.IntN(3) == 0 && unreachable
		spared := rnd.IntN(2*n) % n
		for i := range rs[:n] {
			switch {
			case i == spared:
			case fails:
				rs[i].Unreachable = append(rs[i].Unreachable, outage)
			default:
				rs[i].Down = append(rs[i].Down, outage)
			}
		}
		if at += length + 12*minute + rnd.Int64N(10*minute); length > 15*minute {
			at += hour // The recording rules of one replica must be right at all times.
		}
	}
	for _, r := range rs {
		all = append(all, r.Record())
	}
	return all[:n], all[n]
}

func TestResultsMatchHealthyReplica(t *testing.T) {
	r := hatest.Range{From: 15 * minute, To: 7*hour - minute}
	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			all, healthy := randomReplicas(seed, 2+int(seed/6%2), true)
			got := hatest.Read(t, merged(nil, all...), math.MinInt64, math.MaxInt64)
			hatest.RequireSameResults(t, healthy, got, r, slices.Concat(hatest.Queries, hatest.HealthQueries))

			all, healthy = randomReplicas(seed, 2, false)
			got = hatest.Read(t, merged(all[0], all[1]), math.MinInt64, math.MaxInt64)
			hatest.RequireSameResults(t, healthy, got, r, hatest.Queries)
		})
	}
}

func TestResultIsIndependentOfQuery(t *testing.T) {
	selections := [][]*labels.Matcher{
		{labels.MustNewMatcher(labels.MatchEqual, "le", "0.1")},
		{labels.MustNewMatcher(labels.MatchEqual, "__name__", "latency_sum")},
		{labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".*_count|up|job.*|own.*|pod_info")},
	}
	for seed := range uint64(3) {
		all, _ := randomReplicas(seed, 3, true)
		q, rnd := merged(all[0].Between(3*hour, 4*hour), all[1:]...), rand.New(rand.NewPCG(seed, 2))
		whole := hatest.Read(t, q, math.MinInt64, math.MaxInt64)
		for i := range 21 {
			mint, ms := rnd.Int64N(7*hour), selections[i%len(selections)]
			maxt := mint + rnd.Int64N([]int64{minute, hour}[i%2])
			require.Equal(t, whole.Matching(ms...).Between(mint, maxt).Lines(), hatest.Read(t, q, mint, maxt, ms...).Lines())
		}
	}
}

func TestSeek(t *testing.T) {
	all, _ := randomReplicas(1, 2, true)
	q, err := merged(nil, all...).Querier(0, 7*hour)
	require.NoError(t, err)
	whole := hatest.Read(t, merged(nil, all...), 0, 7*hour)
	set := q.Select(t.Context(), true, nil)
	for _, want := range whole {
		require.True(t, set.Next())
		it := set.At().Iterator(nil)
		for i := 1; i < len(want.Samples); i += 7 {
			for _, at := range []int64{want.Samples[i-1].Time + 1, want.Samples[i].Time, 0} {
				require.NotEqual(t, chunkenc.ValNone, it.Seek(at))
				require.Equal(t, want.Samples[i].Time, it.AtT())
			}
		}
		require.Equal(t, chunkenc.ValNone, it.Seek(8*hour))
		require.Equal(t, chunkenc.ValNone, it.Next())
	}
}

// run returns a sample every 15 seconds in [from, to), which are in seconds. Its value is base plus
// slope times the time.
func run(from, to int64, base, slope float64) (out []hatest.Sample) {
	for t := from; t < to; t += 15 {
		out = append(out, hatest.Sample{Time: t * second, Value: base + slope*float64(t)})
	}
	return out
}

func staleAt(t int64) []hatest.Sample {
	return []hatest.Sample{{Time: t * second, Value: hatest.Stale}}
}

func series(ls labels.Labels, runs ...[]hatest.Sample) hatest.Series {
	return hatest.Series{Labels: ls, Samples: slices.Concat(runs...)}
}

func named(name string, ls ...string) labels.Labels {
	return labels.FromStrings(append(ls, "__name__", name)...)
}

func TestElection(t *testing.T) {
	gauge, total, up := named("gauge"), named("x_total"), named("up")
	recorded := named("job:x:increase1h")
	pending, firing := named("ALERTS", "alertstate", "pending"), named("ALERTS", "alertstate", "firing")
	le1, le10, count := named("h_bucket", "le", "1"), named("h_bucket", "le", "1.0"), named("h_count")
	type data = hatest.Data
	for name, c := range map[string]struct{ stored, a, b, want data }{
		"one missed scrape": {
			a:    data{series(gauge, run(0, 150, 1, 0), run(165, 300, 1, 0))},
			b:    data{series(gauge, run(7, 300, 2, 0))},
			want: data{series(gauge, run(0, 150, 1, 0), run(157, 158, 2, 0), run(165, 300, 1, 0))},
		},
		"the series begins and ends between the scrapes of the replicas": {
			a:    data{series(gauge, run(15, 300, 1, 0), staleAt(300))},
			b:    data{series(gauge, run(3, 300, 2, 0), staleAt(303))},
			want: data{series(gauge, run(15, 300, 1, 0), staleAt(300))},
		},
		"a dies before it writes the stale marker": {
			a:    data{series(gauge, run(0, 300, 1, 0))},
			b:    data{series(gauge, run(7, 290, 2, 0), staleAt(292))},
			want: data{series(gauge, run(0, 300, 1, 0), staleAt(292))},
		},
		"the target is down for both, and a dies": {
			a:    data{series(up, run(0, 150, 1, 0), run(150, 300, 0, 0))},
			b:    data{series(up, run(9, 150, 1, 0), run(159, 600, 0, 0))},
			want: data{series(up, run(0, 150, 1, 0), run(150, 300, 0, 0), run(294, 600, 0, 0))},
		},
		"the counter would go back at the start of the gap": {
			a:    data{series(total, run(0, 300, 12, 1))},
			b:    data{series(total, run(9, 600, 0, 1))},
			want: data{series(total, run(0, 300, 12, 1), run(309, 600, 0, 1))},
		},
		"a counter without a suffix would go back at the end of the gap": {
			a:    data{series(gauge, run(300, 600, 0, 1))},
			b:    data{series(gauge, run(6, 600, 12, 1))},
			want: data{series(gauge, run(6, 290, 12, 1), run(300, 600, 0, 1))},
		},
		"the target restarts at the start of the gap": {
			a:    data{series(total, run(0, 300, 1000, 1))},
			b:    data{series(total, run(9, 290, 1000, 1), run(294, 600, -290, 1))},
			want: data{series(total, run(0, 300, 1000, 1), run(294, 600, -290, 1))},
		},
		"unrelated counters do not fill a short gap": {
			a:    data{series(total, run(0, 300, 1e6, 1), run(1800, 2100, -1800, 1))},
			b:    data{series(total, run(7, 2100, 9e6, 1))},
			want: data{series(total, run(0, 300, 1e6, 1), run(1800, 2100, -1800, 1))},
		},
		"unrelated counters take over after a pause": {
			a:    data{series(total, run(0, 300, 9e6, 1))},
			b:    data{series(total, run(7, 900, 1e6, 1))},
			want: data{series(total, run(0, 300, 9e6, 1), run(592, 900, 1e6, 1))},
		},
		"unrelated counters without an overlap": {
			a:    data{series(total, run(0, 300, 1e6, 1), run(1500, 1800, 1e6, 1))},
			b:    data{series(total, run(307, 1500, 9e6, 1))},
			want: data{series(total, run(0, 300, 1e6, 1), run(592, 1200, 9e6, 1), run(1500, 1800, 1e6, 1))},
		},
		"a rule warms up after a restart with an empty disk": {
			stored: data{series(recorded, run(300, 600, -299, 1))},
			a:      data{series(recorded, run(0, 600, 1000, 1))},
			want:   data{series(recorded, run(0, 300, 1000, 1), run(300, 600, -299, 1))},
		},
		"a rule that warms up fills a short gap": {
			stored: data{series(recorded, run(0, 300, 1000, 1), run(600, 900, 1000, 1))},
			a:      data{series(recorded, run(0, 900, 1, 0.1))},
			want:   data{series(recorded, run(0, 300, 1000, 1), run(300, 600, 1, 0.1), run(600, 900, 1000, 1))},
		},
		"the target restarts at the edges of a block": {
			stored: data{series(total, run(0, 300, 1e6, 1), run(900, 1200, -895, 1))},
			a:      data{series(total, run(300, 900, -295, 1))},
			want:   data{series(total, run(0, 300, 1e6, 1), run(300, 900, -295, 1), run(900, 1200, -895, 1))},
		},
		"a block has only the first sample of a series": {
			stored: data{series(gauge, run(300, 600, 1, 0))},
			a:      data{series(gauge, run(285, 300, 1, 0))},
			want:   data{series(gauge, run(285, 600, 1, 0))},
		},
		"a pending alert yields to a firing one": {
			a:    data{series(firing, run(300, 600, 1, 0)), series(pending, run(0, 300, 1, 0), staleAt(300))},
			b:    data{series(firing, run(157, 600, 1, 0)), series(pending, run(7, 60, 1, 0), staleAt(67))},
			want: data{series(firing, run(157, 300, 1, 0), run(300, 600, 1, 0)), series(pending, run(0, 150, 1, 0), staleAt(157), staleAt(300))},
		},
		"the replicas spell a bound differently": {
			a:    data{series(le1, run(0, 300, 0, 1))},
			b:    data{series(le10, run(9, 600, 0, 1))},
			want: data{series(le1, run(0, 300, 0, 1), staleAt(294)), series(le10, run(294, 600, 0, 1))},
		},
		"only the standby keeps the buckets": {
			a:    data{series(count, run(0, 300, 0, 1))},
			b:    data{series(le1, run(9, 300, 0, 1)), series(count, run(9, 300, 0, 1))},
			want: data{series(le1, run(9, 300, 0, 1)), series(count, run(0, 300, 0, 1))},
		},
		"one bucket would go back, so the whole scrape is skipped": {
			a:    data{series(le1, run(0, 300, 12, 1)), series(count, run(0, 300, 50, 1))},
			b:    data{series(le1, run(9, 600, 0, 1)), series(count, run(9, 600, 50, 1))},
			want: data{series(le1, run(0, 300, 12, 1), run(309, 600, 0, 1)), series(count, run(0, 300, 50, 1), run(309, 600, 50, 1))},
		},
		"stored samples never yield": {
			stored: data{series(up, run(0, 300, 0, 0))},
			a:      data{series(up, run(9, 600, 1, 0))},
			want:   data{series(up, run(0, 300, 0, 0), run(294, 600, 1, 0))},
		},
		"a sparse replica does not hide a dense one": {
			stored: data{series(gauge, run(0, 1, 1, 0), run(300, 301, 1, 0), run(600, 601, 1, 0))},
			a:      data{series(gauge, run(0, 601, 2, 0))},
			want:   data{series(gauge, run(0, 1, 1, 0), run(15, 300, 2, 0), run(300, 301, 1, 0), run(315, 600, 2, 0), run(600, 601, 1, 0))},
		},
		"a lone replica keeps irregular samples": {
			b:    data{series(up, staleAt(0), run(1, 2, 0, 0), run(2, 3, 1, 0), staleAt(3), staleAt(4), run(900, 950, 1, 0))},
			want: data{series(up, staleAt(0), run(1, 2, 0, 0), run(2, 3, 1, 0), staleAt(3), staleAt(4), run(900, 950, 1, 0))},
		},
	} {
		t.Run(name, func(t *testing.T) {
			// The shifts put a window boundary at each switch.
			for _, shift := range []int64{0, -150 * second, -290 * second, -300 * second} {
				got := hatest.Read(t, merged(shifted(c.stored, shift), shifted(c.a, shift), shifted(c.b, shift)), -hour, hour)
				require.Equal(t, c.want.Lines(), shifted(got, -shift).Lines(), "shift %d", shift)
			}
		})
	}
}

func shifted(d hatest.Data, by int64) (out hatest.Data) {
	for _, s := range d {
		s.Samples = slices.Clone(s.Samples)
		for i := range s.Samples {
			s.Samples[i].Time += by
		}
		out = append(out, s)
	}
	return out
}

func TestErrorsFailTheQuery(t *testing.T) {
	d, broken := hatest.Data{series(named("h_count"), run(0, 300, 0, 1))}, errors.New("broken")
	failing := func(context.Context, ...*labels.Matcher) storage.SeriesSet { return storage.ErrSeriesSet(broken) }
	for _, m := range []*Merge{
		{Stored: failing, Replicas: []Selector{selector(d, 0, hour)}},
		{Replicas: []Selector{selector(d, 0, hour), failing}},
		{Replicas: []Selector{selector(d, 0, hour)}, Reserve: func(int64) error { return broken }},
	} {
		set := m.Select(t.Context())
		require.False(t, set.Next())
		require.ErrorIs(t, set.Err(), broken)
	}
}

func TestCompare(t *testing.T) {
	gauge, total, duration := named("gauge"), named("x_total"), named("scrape_duration_seconds")
	for name, c := range map[string]struct {
		stored, added hatest.Series
		want          Comparison
	}{
		"other series":      {series(gauge, run(0, 300, 0, 1)), series(total, run(7, 300, 0, 1)), Comparison{}},
		"repeated import":   {series(duration, run(0, 150, 0, 1)), series(duration, run(0, 300, 0, 1)), Comparison{Shared: 10}},
		"import into a gap": {series(total, run(150, 300, 9, 1)), series(total, run(7, 150, 0, 1), run(307, 600, 0, 1)), Comparison{}},
		"other values":      {series(gauge, run(0, 150, 0, 1)), series(gauge, run(0, 300, 1, 1)), Comparison{Shared: 10, Conflicting: true}},
		"finer import":      {series(total, run(0, 300, 0, 1)), series(total, run(7, 300, 0, 1)), Comparison{Alternating: true}},
		"gauge":             {series(gauge, run(0, 300, 99, 1)), series(gauge, run(7, 300, 0, 1)), Comparison{Alternating: true}},
		"two counters":      {series(total, run(0, 300, 99, 1)), series(total, run(7, 300, 0, 1)), Comparison{Alternating: true, Proof: total.String()}},
		"two scrapers":      {series(duration, run(0, 300, 1, 0)), series(duration, run(7, 300, 1, 0)), Comparison{Alternating: true, Proof: duration.String()}},
	} {
		got, err := Compare(t.Context(), hatest.Data{c.stored}.Set(), hatest.Data{c.added}.Set())
		require.NoError(t, err)
		require.Equal(t, c.want, got, name)
	}
}
