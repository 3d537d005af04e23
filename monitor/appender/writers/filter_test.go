// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package writers

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

const minute = 60_000

var (
	stale      = math.Float64frombits(value.StaleNaN)
	testTarget = Writer{Up: named("up"), Hash: 1, Interval: minute}
	testGroup  = Writer{Owner: "group", Interval: minute}
	always     = []Range{{-never / 2, never / 2}}
)

// named returns the labels for a metric name, or for the state of an alert.
func named(name string) labels.Labels {
	if name == "pending" || name == "firing" {
		return labels.FromStrings("__name__", alertsMetric, alertStateLabel, name)
	}
	return labels.FromStrings("__name__", name)
}

// node holds samples by name and time.
type node struct {
	log     Log
	samples map[string]map[int64]float64
	live    []string // The series of the last scrape.
}

func newNode() *node { return &node{samples: map[string]map[int64]float64{}} }

// put stores a sample, unless there is one.
func (n *node) put(name string, at int64, v float64) {
	if n.samples[name] == nil {
		n.samples[name] = map[int64]float64{}
	}
	if _, found := n.samples[name][at]; !found {
		n.samples[name][at] = v
	}
}

// write stores the series, and stale markers for the missing ones of the last write.
func (n *node) write(w Writer, at int64, report map[string]float64, series ...string) {
	values := map[string]float64{}
	for _, name := range n.live {
		values[name] = stale
	}
	for _, name := range series {
		values[name] = 1
	}
	maps.Copy(values, report)
	var written []Sample
	for name, v := range values {
		n.put(name, at, v)
		written = append(written, Sample{labels.StableHash(named(name)), at, value.IsStaleNaN(v)})
	}
	n.log.Record(w, at, written)
	n.live = series
}

// scrape stores the result of a scrape, which has failed if it has no series.
func (n *node) scrape(at int64, series ...string) {
	n.write(testTarget, at, map[string]float64{"up": min(float64(len(series)), 1), durationMetric: 1}, series...)
}

// play runs a script such as "0:x,y 61: 120:placeholder", whose times are in seconds.
func (n *node) play(w Writer, script string) *node {
	for step := range strings.FieldsSeq(script) {
		var seconds int64
		at, list, _ := strings.Cut(step, ":")
		_, _ = fmt.Sscan(at, &seconds)
		series := strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
		switch {
		case list == "placeholder":
			n.put("up", seconds*1000, 0)
		case w.isTarget():
			n.scrape(seconds*1000, series...)
		default:
			n.write(w, seconds*1000, nil, series...)
		}
	}
	return n
}

type point struct {
	chunks.Sample
	t int64
	v float64
}

func (p point) T() int64               { return p.t }
func (p point) ST() int64              { return 0 }
func (p point) F() float64             { return p.v }
func (point) Type() chunkenc.ValueType { return chunkenc.ValFloat }

func (n *node) Querier(mint, maxt int64) (storage.Querier, error) {
	return &storage.MockQuerier{SelectMockFunction: func(_ bool, _ *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
		var all []storage.Series
		for name, values := range n.samples {
			var points []chunks.Sample
			for _, at := range slices.Sorted(maps.Keys(values)) {
				if mint <= at && at <= maxt {
					points = append(points, point{t: at, v: values[at]})
				}
			}
			if !slices.ContainsFunc(matchers, func(m *labels.Matcher) bool { return !m.Matches(named(name).Get(m.Name)) }) {
				all = append(all, storage.NewListSeries(named(name), points))
			}
		}
		slices.SortFunc(all, func(a, b storage.Series) int { return labels.Compare(a.Labels(), b.Labels()) })
		return seriesutil.NewList(all, storage.EmptySeriesSet())
	}}, nil
}

// missing returns the samples of n that the filter selects.
func (n *node) missing(t *testing.T, cluster *node, o FilterOptions) (*node, *Filter) {
	t.Helper()
	if o.Maxt == 0 {
		o.Maxt = 1000 * minute
	}
	if o.Now == 0 {
		o.Now, o.Newest = 1000*minute, 1010*minute
	}
	f, err := NewFilter(&n.log, n, cluster, o)
	require.NoError(t, err)
	out, set := newNode(), f.Select(t.Context(), true)
	for set.Next() {
		ls, it := set.At().Labels(), set.At().Iterator(nil)
		name := ls.Get(alertStateLabel)
		if name == "" {
			name = ls.Get("__name__")
		}
		for it.Next() != chunkenc.ValNone {
			at, v := it.At()
			out.put(name, at, v)
		}
		require.NoError(t, it.Err())
	}
	require.NoError(t, set.Err())
	return out, f
}

// format lists the seconds of a series, with "!" after a stale marker.
func (n *node) format(name string) string {
	var all []string
	for _, at := range slices.Sorted(maps.Keys(n.samples[name])) {
		all = append(all, fmt.Sprint(at/1000))
		if value.IsStaleNaN(n.samples[name][at]) {
			all[len(all)-1] += "!"
		}
	}
	return strings.Join(all, " ")
}

func TestScrapes(t *testing.T) {
	for name, c := range map[string]struct {
		local, cluster   string
		cutOff, notFinal bool
		x, up            string
	}{
		"the stored scrape is late":    {local: "60:x 120:x", cluster: "115:x", x: "120", up: "120"},
		"the local scrape is late":     {local: "55:x 60:x", cluster: "0:x", x: "60", up: "60"},
		"a late scrape fills its gap":  {local: "55:x 60:x", cluster: "61:x", x: "55", up: "55"},
		"the island has restarted":     {local: "0:x 20:x 60: 80:x", x: "0 80", up: "0 80"},
		"the cluster has failed":       {local: "0:x 60:x 120:x", cluster: "1: 61:", cutOff: true, x: "0 60 120", up: "120"},
		"a placeholder is no scrape":   {local: "60:x", cluster: "61:placeholder", cutOff: true, x: "60", up: "60"},
		"one failure is enough":        {local: "0:x 60:", cluster: "61:placeholder", x: "0 61!", up: "0"},
		"the machine has failed since": {local: "0:x", cluster: "120:placeholder", x: "0", up: "0"},
		"a failure ends the series":    {local: "0:x 60: 120:", x: "0 60!", up: "0 60 120"},
		"failures wait":                {local: "0:x 60:", notFinal: true, x: "0", up: "0"},
		"failures of a cut-off node":   {local: "0:x 60: 120:", cutOff: true, x: "0 60!", up: "0 60!"},
		"the cluster reports later":    {local: "0:x 60:", cluster: "61:", cutOff: true, x: "0 60!", up: "0"},
		"the series ends with the gap": {local: "0:x,y 60:x,y", cluster: "61:y", x: "0 61!", up: "0"},
		"both fail after a success":    {local: "0:x 60:", cluster: "1: 61:", cutOff: true, x: "0 60!"},
		"a lost scrape has the marker": {local: "0:x,y 61:y 120:y", cluster: "0:x,y 60:x,y", x: "120!", up: "120"},
	} {
		t.Run(name, func(t *testing.T) {
			o := FilterOptions{Outages: always, Final: !c.notFinal}
			if c.cutOff {
				o.Outages = nil
			}
			got, _ := newNode().play(testTarget, c.local).missing(t, newNode().play(testTarget, c.cluster), o)
			require.Equal(t, c.x, got.format("x"))
			require.Equal(t, c.up, got.format("up"))
		})
	}
}

func TestSuccessAtTheTimeOfAStaleMarker(t *testing.T) {
	local, cluster := newNode().play(testTarget, "60:x"), newNode().play(testTarget, "0:x 60:")
	got, _ := local.missing(t, cluster, FilterOptions{Final: true})
	require.Equal(t, map[string]map[int64]float64{"x": {60_001: 1}}, got.samples)
}

// A new loop, or another node, writes no stale marker for a series that it has never seen.
func TestSeriesEndsWithTheNextScrape(t *testing.T) {
	o := FilterOptions{Outages: always, Final: true}
	local := newNode().play(testTarget, "0:x,y")
	local.live = nil
	got, _ := local.play(testTarget, "60:y").missing(t, newNode(), o)
	require.Equal(t, "0 60!", got.format("x"))

	// The first pass has merged this island's scrape, and then another island's.
	cluster := newNode().play(testTarget, "0:x,y")
	cluster.live = nil
	got, _ = newNode().play(testTarget, "0:x,y").missing(t, cluster.play(testTarget, "61:y"), o)
	require.Equal(t, map[string]string{"x": "61!", "y": ""}, map[string]string{"x": got.format("x"), "y": got.format("y")})
}

// With track_timestamps_staleness, the cluster's first scrape ends the series that it lacks.
func TestTrackedTimestamps(t *testing.T) {
	local, cluster, tracking := newNode().play(testTarget, "60:x"), newNode().play(testTarget, "120:x"), testTarget
	tracking.TracksTimestamps = true
	for name, w := range map[string]Writer{"ends": tracking, "continues": tracking, "repeats": tracking, "untracked": testTarget} {
		local.put(name, 40_000, 1)
		local.log.Record(w, minute, []Sample{{Hash: labels.StableHash(named(name)), T: 40_000}})
	}
	cluster.put("continues", 100_000, 1)
	cluster.put("repeats", 40_000, 1)
	file := filepath.Join(t.TempDir(), "writers")
	require.NoError(t, local.log.Save(file))
	local.log = Log{}
	require.NoError(t, local.log.Load(file))
	got, _ := local.missing(t, cluster, FilterOptions{Final: true})
	for name, want := range map[string]string{"ends": "40 120!", "continues": "40", "repeats": "", "untracked": "40"} {
		require.Equal(t, want, got.format(name), name)
	}
}

func TestUnboundedRange(t *testing.T) {
	got, _ := newNode().play(testTarget, "60:x").missing(t, newNode(), FilterOptions{Mint: math.MinInt64, Maxt: math.MaxInt64})
	require.Equal(t, "60", got.format("x"))
}

func TestRules(t *testing.T) {
	for name, c := range map[string]struct {
		local, cluster string
		notFinal       bool
		offset         int64
		want           [3]string // x, pending and firing.
	}{
		"only the outage counts":    {local: "0:x 60:x 120:x 180:x 240:x 300:x 360:x", want: [3]string{"60 120 180 240 300!"}},
		"with a query_offset":       {local: "0:x 60:x 120:x 180:x", offset: 2 * minute, want: [3]string{"0 60 120 180!"}},
		"another island came first": {local: "120:x 180:x 240:x", cluster: "125:x", want: [3]string{"180 240"}},
		"pending alerts wait":       {local: "120:pending 180:firing 240:", notFinal: true, want: [3]string{2: "180"}},
		"and then end":              {local: "0:pending 180:firing", cluster: "180:firing", want: [3]string{1: "180!"}},
		"one state at a time":       {local: "120:pending 180:pending 240:pending", cluster: "180:firing 240:firing", want: [3]string{1: "120 180!"}},
		"the leader is behind":      {local: "120:firing", cluster: "180:pending", want: [3]string{2: "120 180!"}},
	} {
		t.Run(name, func(t *testing.T) {
			w := testGroup
			w.Offset = c.offset
			o := FilterOptions{Outages: []Range{{2 * minute, 5 * minute}}, Final: !c.notFinal}
			got, _ := newNode().play(w, c.local).missing(t, newNode().play(w, c.cluster), o)
			require.Equal(t, c.want, [3]string{got.format("x"), got.format("pending"), got.format("firing")})
		})
	}
}

// Exposed timestamps are real observations, even if the scrape is lost and the time is in the future.
func TestOwnTimestamps(t *testing.T) {
	local, cluster := newNode().play(testTarget, "60:x 120:x 600:x"), newNode().play(testTarget, "60:x 120:x")
	for _, at := range []int64{7000, 9000, 8 * minute, 20 * minute} {
		local.put("y", at, 1)
		local.log.Record(testTarget, 2*minute, []Sample{{Hash: labels.StableHash(named("y")), T: at}})
	}
	cluster.put("y", 9000, 1)
	got, f := local.missing(t, cluster, FilterOptions{Final: true, Now: 3 * minute, Newest: 13 * minute})
	require.Equal(t, "7 480", got.format("y"))
	require.Empty(t, got.format("x"), "the island's clock was ahead")
	require.Equal(t, 4, f.Future)
}

func TestStoreWithoutWriters(t *testing.T) {
	local, cluster := newNode().play(testTarget, "0:x 4000:x 7200:x 7260:x 7320:x 9000:x"), newNode()
	local.log = Log{}
	cluster.put("x", 7260_004, 1)
	got, _ := local.missing(t, cluster, FilterOptions{Outages: []Range{{120 * minute, 125 * minute}}, Final: true})
	require.Equal(t, "4000 7200 7320", got.format("x"))
}

// A reload changes the interval. The earlier samples keep their writer, also after a restart.
func TestWriterChanges(t *testing.T) {
	local, faster := newNode().play(testTarget, "0:x 60:x"), testTarget
	faster.Interval = 10_000
	file := filepath.Join(t.TempDir(), "island", "writers")
	require.NoError(t, local.log.Save(file))
	for _, at := range []int64{120_000, 130_000} {
		local.write(faster, at, map[string]float64{"up": 1}, "x")
	}
	require.NoError(t, local.log.Save(file))
	local.log = Log{}
	require.NoError(t, local.log.Load(file))
	got, _ := local.missing(t, newNode().play(testTarget, "30:x 135:x"), FilterOptions{Final: true})
	require.Equal(t, "60 120", got.format("x"))
}

func TestDamagedFile(t *testing.T) {
	file, whole := filepath.Join(t.TempDir(), "writers"), newNode().play(testTarget, "0:x 60:y")
	require.NoError(t, whole.log.Save(file))
	b, err := os.ReadFile(file)
	require.NoError(t, err)
	for length := range b {
		require.NoError(t, os.WriteFile(file, b[:length], 0o644))
		torn := newNode()
		err := torn.log.Load(file)
		require.Equal(t, torn.log.saved < int64(length), err != nil, "a partial frame is reported")
		require.NoError(t, torn.play(testTarget, "120:z").log.Save(file))
		var again Log
		require.NoError(t, again.Load(file))
		require.Equal(t, firstWriter, again.Current(named("z")))
	}
	for at := range b {
		b[at]++
		require.NoError(t, os.WriteFile(file, b, 0o644))
		b[at]--
		var damaged Log
		require.ErrorContains(t, damaged.Load(file), "truncated or corrupt")
		if at == len(b)-1 {
			require.Equal(t, firstWriter, damaged.Current(named("x")))
		}
	}
}

func TestKeepsAll(t *testing.T) {
	const script = "0:x 600:x 660: 720:x 1320:x"
	for cluster, want := range map[string]bool{"": true, "1320:x": true, "665:x": false, "790:y": false} {
		_, f := newNode().play(testTarget, script).missing(t, newNode().play(testTarget, cluster),
			FilterOptions{Mint: 10 * minute, Maxt: 20 * minute, Outages: always, Final: true})
		got, err := f.KeepsAll(t.Context())
		require.NoError(t, err)
		require.Equal(t, want, got, cluster)
	}
}

// The cluster and three islands scrape, fail and pause at random. After the merge, each interval in
// which any of them has succeeded has exactly one sample.
func TestEachIntervalOnce(t *testing.T) {
	const intervals, window = 40, 10 * minute
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		nodes, succeeded := []*node{newNode(), newNode(), newNode(), newNode()}, map[int64]bool{}
		for _, n := range nodes {
			mode := 0
			for slot := range int64(intervals) {
				if rng.IntN(4) == 0 {
					mode = rng.IntN(3)
				}
				at := slot*minute + rng.Int64N(minute-1000)
				switch mode {
				case 1:
					n.scrape(at)
				case 2:
					n.scrape(at, "x")
					succeeded[slot] = true
				}
			}
		}
		cluster := nodes[0]
		for from := int64(intervals*minute - window); from >= 0; from -= window {
			for step, island := range []*node{nodes[1], nodes[2], nodes[3], nodes[2], nodes[1], nodes[1]} {
				got, _ := island.missing(t, cluster, FilterOptions{Mint: from, Maxt: from + window - 1, Outages: always, Final: step >= 2})
				require.True(t, step < 5 || len(got.samples) == 0, "seed %d: a repeated merge adds %v", seed, got.samples)
				for name, values := range got.samples {
					for at, v := range values {
						cluster.put(name, at, v)
					}
				}
			}
		}
		count := func(name string) map[int64]int {
			perSlot := map[int64]int{}
			for at, v := range cluster.samples[name] {
				if !value.IsStaleNaN(v) {
					perSlot[at/minute]++
				}
			}
			return perSlot
		}
		x, up := count("x"), count("up")
		for slot := range int64(intervals) {
			require.Equal(t, succeeded[slot], x[slot] == 1, "seed %d, interval %d has %d samples", seed, slot, x[slot])
			require.LessOrEqual(t, up[slot], 1, "seed %d, interval %d", seed, slot)
		}
	}
}

func TestUnsavedRecordsOutlastACrash(t *testing.T) {
	file, w := filepath.Join(t.TempDir(), "writers"), Writer{Job: "j", Hash: 1, Interval: 1000}
	var log Log
	for i, isSaved := range []bool{false, false, true, false, true} {
		series := func(i int) labels.Labels { return labels.FromStrings("i", strconv.Itoa(i)) }
		log.Record(w, 0, []Sample{{Hash: labels.StableHash(series(i))}})
		offset, frames := log.Unsaved(0)
		if isSaved {
			require.NoError(t, log.Save(file))
		}
		var restarted Log
		require.NoError(t, restarted.Load(file))
		restarted.Restore(offset, frames)
		require.Len(t, restarted.all(), 1)
		for earlier := range i + 1 {
			_, found := restarted.Target(series(earlier))
			require.True(t, found, "series %d after step %d", earlier, i)
		}
	}
}
