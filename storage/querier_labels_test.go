// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

// labelModel is a store and a naive copy of its timestamps.
type labelModel struct {
	*tester
	rnd    *rand.Rand
	series []labels.Labels // Sorted.
	ids    []Ref
	times  []map[int64]bool // False once a sample is deleted.
}

const labelModelMinutes = 300

var labelModelNames = []string{"__name__", "Zone", "job", "pod", "id", "rare", "absent"}

func newLabelModel(t *testing.T, seed uint64, numSeries int) *labelModel {
	m := &labelModel{tester: openManual(t), rnd: rand.New(rand.NewPCG(seed, 0)), ids: make([]Ref, numSeries)}
	for i := range numSeries {
		b := labels.NewBuilder(labels.FromStrings("__name__", fmt.Sprint(i%7), "job", fmt.Sprint(i%2), "pod", fmt.Sprint(i/20)))
		if i%20 != 0 {
			b.Set("id", fmt.Sprint(i))
		}
		if i%50 == 0 {
			b.Set("Zone", fmt.Sprint(i%3))
		}
		if i%401 == 400 {
			b.Set("rare", "1")
		}
		m.series, m.times = append(m.series, b.Labels()), append(m.times, map[int64]bool{})
	}
	slices.SortFunc(m.series, labels.Compare)
	return m
}

func (m *labelModel) randomRange() (mint, maxt int64) {
	if m.rnd.IntN(4) == 0 {
		return math.MinInt64, math.MaxInt64
	}
	mint = base + m.rnd.Int64N(labelModelMinutes)*60_000
	return mint, mint + m.rnd.Int64N(1<<m.rnd.IntN(9))*60_000
}

func (m *labelModel) randomMatchers(n int) (ms []*labels.Matcher) {
	for range n {
		kind, values := labels.MatchType(m.rnd.IntN(4)), []string{"", "0", "1", "5"}
		if kind >= labels.MatchRegexp {
			values = []string{".+", "1|3", "[4-9].*", ".*1", "|2", "[0156]"}
		}
		ms = append(ms, labels.MustNewMatcher(kind, labelModelNames[m.rnd.IntN(len(labelModelNames))], values[m.rnd.IntN(len(values))]))
	}
	return ms
}

// write appends samples to n random series.
func (m *labelModel) write(n int) {
	a := m.Appender()
	start := m.rnd.Int64N(labelModelMinutes)
	for _, i := range m.rnd.Perm(len(m.series))[:n] {
		for minute := start + m.rnd.Int64N(30); minute < start+40; minute += 1 + m.rnd.Int64N(20) {
			at := base + minute*60_000
			if _, written := m.times[i][at]; !written {
				a.Append(&m.ids[i], m.series[i], Sample{T: at})
				m.times[i][at] = true
			}
		}
	}
	require.NoError(m.t, a.Commit())
}

func (m *labelModel) forget(mint, maxt int64, ms labels.Selector) {
	for i, ls := range m.series {
		for at := range m.times[i] {
			if mint <= at && at <= maxt && ms.Matches(ls) {
				m.times[i][at] = false
			}
		}
	}
}

// expected returns the results of the three calls without a limit.
func (m *labelModel) expected(mint, maxt int64, name string, ms labels.Selector) (names, values []string, series []labels.Labels) {
	nameSet, valueSet := map[string]bool{}, map[string]bool{}
	for i, ls := range m.series {
		if !ms.Matches(ls) {
			continue
		}
		for at, kept := range m.times[i] {
			if kept && mint <= at && at <= maxt {
				ls.Range(func(l labels.Label) { nameSet[l.Name] = true })
				series, valueSet[ls.Get(name)] = append(series, ls), true
				break
			}
		}
	}
	delete(valueSet, "")
	return slices.Sorted(maps.Keys(nameSet)), slices.Sorted(maps.Keys(valueSet)), series
}

func (m *labelModel) checkRandomCalls(cutoff int64) {
	mint, maxt := m.randomRange()
	name, ms := labelModelNames[m.rnd.IntN(len(labelModelNames))], m.randomMatchers(m.rnd.IntN(3))
	limit := []int{0, 0, 1, 3, 40, 500}[m.rnd.IntN(6)]
	most := cmp.Or(limit, math.MaxInt)
	call := fmt.Sprint(name, ms, mint-base, maxt-base, limit)
	names, values, series := m.expected(max(mint, cutoff), maxt, name, ms)
	q, err := m.Querier(mint, maxt)
	require.NoError(m.t, err)
	defer q.Close()

	got, _, err := q.LabelNames(m.t.Context(), &promstorage.LabelHints{Limit: limit}, ms...)
	require.NoError(m.t, err)
	require.Equal(m.t, names[:min(len(names), most)], got, call)
	got, _, err = q.LabelValues(m.t.Context(), name, &promstorage.LabelHints{Limit: limit}, ms...)
	require.NoError(m.t, err)
	require.Equal(m.t, values[:min(len(values), most)], got, call)
	if len(ms) == 0 {
		return
	}
	gotSeries := listSeries(m.t, q, &promstorage.SelectHints{Start: mint, End: maxt, Func: "series", Limit: limit}, ms)
	require.Equal(m.t, series[:min(len(series), most)], gotSeries, call)
}

func TestLabelCallsMatchModel(t *testing.T) {
	testseed.Run(t, func(t *testing.T, seed uint64) {
		m, cutoff := newLabelModel(t, seed, 1200), int64(math.MinInt64)
		for round := range 16 {
			m.write(1 + m.rnd.IntN(len(m.series)))
			switch round % 8 {
			case 2, 6:
				m.freezeFlush()
			case 4:
				mint, maxt := m.randomRange()
				ms := m.randomMatchers(1)
				m.freeze()
				require.NoError(t, m.Delete(mint, maxt, ms))
				m.forget(mint, maxt, ms)
			case 7:
				m.compactAll()
			}
			if round == 12 {
				cutoff = base + labelModelMinutes/3*60_000
				m.SetCutoff(cutoff)
			}
			for range 60 {
				m.checkRandomCalls(cutoff)
			}
		}
	})
}

// A block caches the sample times of label values. They must hold for every later range, also for
// values with several series or several chunks.
func TestLabelValuesWithMovingRange(t *testing.T) {
	m := newLabelModel(t, 1, 2000)
	for range 6 {
		m.write(len(m.series) / 2)
		m.freezeFlush()
	}
	m.compactAll()
	for range 60 {
		mint, maxt := m.randomRange()
		q, err := m.Querier(mint, maxt)
		require.NoError(t, err)
		for _, name := range []string{"id", "pod"} {
			_, want, _ := m.expected(mint, maxt, name, nil)
			got, _, err := q.LabelValues(t.Context(), name, nil)
			require.NoError(t, err)
			require.Equal(t, want, got, "%s in [%d, %d]", name, mint-base, maxt-base)
		}
		require.NoError(t, q.Close())
	}
}

// Each source caches the label names of a selector. They must hold for every range, also after a
// delete, and after a memtable has gained series with other names.
func TestLabelNamesOfRepeatedSelectors(t *testing.T) {
	testseed.Run(t, func(t *testing.T, seed uint64) {
		m := newLabelModel(t, seed, 1200)
		selectors := make([]labels.Selector, 12)
		for i := range selectors {
			selectors[i] = m.randomMatchers(1 + i%2)
		}
		for round := range 24 {
			m.write(1 << (round % 11))
			switch round {
			case 10, 21:
				m.freezeFlush()
			case 15:
				mint, maxt := m.randomRange()
				m.freeze()
				require.NoError(t, m.Delete(mint, maxt, selectors[0]))
				m.forget(mint, maxt, selectors[0])
			}
			for _, ms := range selectors {
				mint, maxt := m.randomRange()
				want, _, _ := m.expected(mint, maxt, "", ms)
				q, err := m.Querier(mint, maxt)
				require.NoError(t, err)
				got, _, err := q.LabelNames(t.Context(), nil, ms...)
				require.NoError(t, err)
				require.NoError(t, q.Close())
				require.Equal(t, want, got, "round %d: %v in [%d, %d]", round, ms, mint-base, maxt-base)
			}
		}
	})
}

// The way to find the values of a selector depends on how many values and matching series there are.
func TestLabelValuesOfBroadAndNarrowSelectors(t *testing.T) {
	m := newLabelModel(t, 1, 6000)
	for range 3 {
		m.freezeFlush()
		m.write(len(m.series) / 2)
	}
	for range 8 {
		mint, maxt := m.randomRange()
		q, err := m.Querier(mint, maxt)
		require.NoError(t, err)
		for _, selector := range [][2]string{{"job", "1"}, {"__name__", "[0-5]"}, {"pod", "1.?"}, {"id", "401|77"}, {"Zone", ".+"}} {
			ms := labels.Selector{labels.MustNewMatcher(labels.MatchRegexp, selector[0], selector[1])}
			for _, name := range []string{"id", "pod", "job"} {
				_, want, _ := m.expected(mint, maxt, name, ms)
				got, _, err := q.LabelValues(t.Context(), name, nil, ms...)
				require.NoError(t, err)
				require.Equal(t, want, got, "%s of %v in [%d, %d]", name, ms, mint-base, maxt-base)
			}
		}
		require.NoError(t, q.Close())
	}
}

// A block takes the labels of a series from a newer source if they are equal, but only in a long list.
func TestLongSeriesListsMatchModel(t *testing.T) {
	m := newLabelModel(t, 1, 2000)
	for i := range 5 {
		m.freezeFlush()
		m.write(len(m.series) - 100*i)
	}
	for range 20 {
		mint, maxt := m.randomRange()
		ms := labels.Selector{labels.MustNewMatcher(labels.MatchNotEqual, "__name__", fmt.Sprint(m.rnd.IntN(7)))}
		_, _, want := m.expected(mint, maxt, "", ms)
		q, err := m.Querier(mint, maxt)
		require.NoError(t, err)
		require.Equal(t, want, listSeries(t, q, &promstorage.SelectHints{Start: mint, End: maxt, Func: "series"}, ms))
		require.NoError(t, q.Close())
	}
}

func listSeries(t testing.TB, q promstorage.Querier, hints *promstorage.SelectHints, ms labels.Selector) (all []labels.Labels) {
	set := q.Select(t.Context(), false, hints, ms...)
	for set.Next() {
		all = append(all, set.At().Labels())
	}
	require.NoError(t, set.Err())
	return all
}

// countingIndex counts the series and postings that are read. It hides the shortcuts of the index,
// like a block in object storage.
type countingIndex struct {
	tsdb.IndexReader
	reads *int
}

func (x countingIndex) Series(ref promstorage.SeriesRef, b *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	*x.reads++
	return x.IndexReader.Series(ref, b, metas)
}

func (x countingIndex) Postings(ctx context.Context, name string, values ...string) (index.Postings, error) {
	*x.reads++
	return x.IndexReader.Postings(ctx, name, values...)
}

// labelCalls make each kind of call with a selector that matches half of the series.
func labelCalls(q *storeQuerier) map[string]func(ctx context.Context, limit int) error {
	half := labels.MustNewMatcher(labels.MatchEqual, "job", "1")
	return map[string]func(context.Context, int) error{
		"names": func(ctx context.Context, limit int) error {
			_, _, err := q.LabelNames(ctx, &promstorage.LabelHints{Limit: limit}, half)
			return err
		},
		"values": func(ctx context.Context, limit int) error {
			_, _, err := q.LabelValues(ctx, "id", &promstorage.LabelHints{Limit: limit}, half)
			return err
		},
		"series": func(ctx context.Context, limit int) error {
			set := q.Select(ctx, false, &promstorage.SelectHints{End: math.MaxInt64, Func: "series", Limit: limit}, half)
			for set.Next() {
				set.At()
			}
			return set.Err()
		},
	}
}

func TestLabelCallsStopAndYield(t *testing.T) {
	m := newLabelModel(t, 1, 10_000)
	m.write(len(m.series))
	q, err := m.querier(visible, math.MinInt64, math.MaxInt64, false)
	require.NoError(t, err)
	defer q.Close()
	var reads int
	q.Sources[0].Index = countingIndex{q.Sources[0].Index, &reads}
	for kind, call := range labelCalls(q) {
		reads = 0
		require.NoError(t, call(t.Context(), 5))
		require.Less(t, reads, 300, "%s must not read the 5,000 matching series", kind)
		if kind == "names" { // Which labels the first series have decides whether this call is long.
			continue
		}
		synctest.Test(t, func(t *testing.T) {
			cpus := cpu.NewScheduler(func() int { return 1 })
			ruleCtx, rule := cpus.Begin(t.Context(), cpu.TaskOptions{Rule: true})
			defer rule.End()
			rule.Yield(ruleCtx)
			ctx, cancel := context.WithCancel(t.Context())
			ctx, task := cpus.Begin(ctx, cpu.TaskOptions{})
			defer task.End()
			done := make(chan error, 1)
			go func() { done <- call(ctx, 0) }()
			synctest.Wait()
			waiting := cpus.Waiting()
			cancel()
			require.Equal(t, 1, waiting, "%s must wait for the rule", kind)
			require.ErrorIs(t, <-done, context.Canceled, kind)
		})
	}
}
