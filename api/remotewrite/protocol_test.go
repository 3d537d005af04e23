// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/klauspost/compress/snappy"
	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/prometheus/prometheus/util/teststorage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api/remotewrite"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// exemplars returns the values of all stored exemplars, by series and then by time.
func (r *receiver) exemplars(t *testing.T) (values []float64) {
	t.Helper()
	q, err := r.FSM.ExemplarQuerier(t.Context())
	require.NoError(t, err)
	got, err := q.Select(math.MinInt64, math.MaxInt64, []*labels.Matcher{labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".*")})
	require.NoError(t, err)
	for _, s := range got {
		for _, e := range s.Exemplars {
			values = append(values, e.Value)
		}
	}
	return values
}

func written(a response) string {
	const p = "X-Prometheus-Remote-Write-"
	return a.header.Get(p+"Samples-Written") + " " + a.header.Get(p+"Histograms-Written") + " " + a.header.Get(p+"Exemplars-Written")
}

// In version 2, Prometheus sends each sample, histogram and exemplar in a separate TimeSeries.
func TestV2AsPrometheusSendsIt(t *testing.T) {
	r := newReceiver(t, nil)
	ts := now.UnixMilli()
	meta := writev2.Metadata{Type: writev2.Metadata_METRIC_TYPE_COUNTER, HelpRef: 4}
	exemplar := func(ms int64, v float64) []writev2.Exemplar {
		return []writev2.Exemplar{{LabelsRefs: []uint32{2, 3}, Value: v, Timestamp: ts + ms}}
	}
	body := v2Body(t,
		writev2.TimeSeries{LabelsRefs: []uint32{1, 2}, Samples: []writev2.Sample{{Timestamp: ts, Value: 1, StartTimestamp: ts - 1000}}, Metadata: meta},
		writev2.TimeSeries{LabelsRefs: []uint32{1, 2}, Exemplars: exemplar(0, 1), Metadata: meta},
		writev2.TimeSeries{LabelsRefs: []uint32{1, 2}, Exemplars: exemplar(1, 2), Metadata: meta},
		writev2.TimeSeries{LabelsRefs: []uint32{1, 2}, Samples: []writev2.Sample{{Timestamp: ts + 1, Value: math.Float64frombits(value.StaleNaN)}}},
		writev2.TimeSeries{LabelsRefs: []uint32{1, 3}, Histograms: []writev2.Histogram{writev2.FromIntHistogram(ts-1000, ts, tsdbutil.GenerateTestHistogram(1))}},
		writev2.TimeSeries{LabelsRefs: []uint32{1, 3}, Exemplars: exemplar(0, 3)},
		writev2.TimeSeries{LabelsRefs: []uint32{1, 5}, Metadata: meta},
		writev2.TimeSeries{LabelsRefs: []uint32{1, 5}},
	)
	for range 2 { // The second pass is a retry.
		a := r.post(body, "Content-Type", typeV2)
		require.Equal(t, 204, a.code, a.text)
		require.Equal(t, "2 1 3", written(a))
		require.NotEmpty(t, a.header.Get("X-Deucalion-Index"))
		require.Equal(t, []float64{1, 2, 3}, r.exemplars(t))
		require.Equal(t, 3, strings.Count(r.dump(t), "\n"), r.dump(t))
		require.Equal(t, "help text", r.FSM.MetricMetadata()["seconds"][0].Help)
	}
	// Exemplars of an existing series are accepted without samples, which happens when the sender's
	// batch ends between them.
	a := r.post(v2Body(t, writev2.TimeSeries{LabelsRefs: []uint32{1, 2}, Exemplars: exemplar(5, 5)}), "Content-Type", typeV2)
	require.Equal(t, 204, a.code, a.text)
	require.Equal(t, "0 0 1", written(a))
}

// Version 2 reports rejected exemplars. Version 1 does not, because it cannot indicate that the
// samples were stored.
func TestRejectedExemplars(t *testing.T) {
	ts := now.UnixMilli()
	long := strings.Repeat("x", 200)
	for name, tc := range map[string]struct {
		series, value string
		ms            int64
		text          string
	}{
		"older than the newest": {"a", "v", -1000, "1 exemplars were not stored"},
		"unknown series":        {"b", "v", 0, "1 exemplars were not stored"},
		"in the future":         {"a", "v", 3600_000, "out of bounds"},
		"too long":              {"a", long, 0, "label length for exemplar exceeds maximum"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReceiver(t, nil)
			first := series("a", at(0, 1))
			first.Exemplars = []prompb.Exemplar{{Labels: pbLabels("trace", "1"), Value: 1, Timestamp: ts}}
			require.Equal(t, 204, r.v1(t, first).code)

			one := prompb.TimeSeries{
				Labels:    pbLabels("__name__", tc.series),
				Exemplars: []prompb.Exemplar{{Labels: pbLabels("trace", tc.value), Value: 2, Timestamp: ts + tc.ms}},
			}
			a := r.v1(t, one, series("c", at(0, 1)))
			require.Equal(t, 204, a.code, a.text)

			symbols := writev2.NewSymbolTable()
			two := writev2.TimeSeries{
				LabelsRefs: symbols.SymbolizeLabels(labels.FromStrings("__name__", tc.series), nil),
				Exemplars:  []writev2.Exemplar{{LabelsRefs: symbols.SymbolizeLabels(labels.FromStrings("trace", tc.value), nil), Value: 2, Timestamp: ts + tc.ms}},
			}
			good := writev2.TimeSeries{
				LabelsRefs: symbols.SymbolizeLabels(labels.FromStrings("__name__", "d"), nil),
				Samples:    []writev2.Sample{{Timestamp: ts, Value: 1}},
			}
			body := marshal(t, &writev2.Request{Symbols: symbols.Symbols(), Timeseries: []writev2.TimeSeries{two, good}})
			a = r.post(snappy.Encode(nil, body), "Content-Type", typeV2)
			require.Equal(t, 400, a.code)
			require.Contains(t, a.text, tc.text)
			require.Contains(t, a.text, "rejected: 1 exemplar; written: 1")
			require.Equal(t, "1 0 0", written(a))
			require.Equal(t, []float64{1}, r.exemplars(t))
			require.Equal(t, 3, strings.Count(r.dump(t), "\n"), r.dump(t))
		})
	}
}

// With created-timestamp-zero-ingestion, a start timestamp becomes a sample that is not included in
// the written counts.
func TestV2StartTimestamps(t *testing.T) {
	r := newReceiver(t, func(c *remotewrite.Config) { c.ZeroSamples = true })
	ts := now.UnixMilli()
	body := v2Body(t,
		writev2.TimeSeries{LabelsRefs: []uint32{1, 2}, Samples: []writev2.Sample{{Timestamp: ts, Value: 5, StartTimestamp: ts - 1000}}},
		writev2.TimeSeries{LabelsRefs: []uint32{1, 3}, Histograms: []writev2.Histogram{writev2.FromIntHistogram(ts-1000, ts, tsdbutil.GenerateTestHistogram(0))}},
	)
	for range 2 {
		a := r.post(body, "Content-Type", typeV2)
		require.Equal(t, 204, a.code, a.text)
		require.Equal(t, "1 1 0", written(a))
		require.Equal(t, `{__name__="a"} -1000 0
{__name__="a"} 0 5
{__name__="b"} -1000 histogram count 0
{__name__="b"} 0 histogram count 12
`, r.dump(t))
	}
}

// With type-and-unit-labels, series get the same labels as from Prometheus's receiver.
func TestTypeAndUnitLabels(t *testing.T) {
	const counter = writev2.Metadata_METRIC_TYPE_COUNTER
	symbols := []string{"", "__name__", "__type__", "__unit__", "z", "gauge", "bytes", "seconds", "help", "a", "b", "c", "d", "e", "f", "g"}
	refs := func(name uint32, more ...uint32) []uint32 { return append([]uint32{1, name}, more...) }
	req := &writev2.Request{Symbols: symbols}
	for _, ts := range []writev2.TimeSeries{
		{LabelsRefs: refs(9, 4, 4), Metadata: writev2.Metadata{Type: counter, UnitRef: 7}},
		// Metadata overrides the sender's labels.
		{LabelsRefs: refs(10, 2, 5, 3, 6, 4, 4), Metadata: writev2.Metadata{Type: counter, UnitRef: 7}},
		// With only a unit, the sender's type label is dropped too.
		{LabelsRefs: refs(11, 2, 5, 3, 6), Metadata: writev2.Metadata{UnitRef: 7}},
		{LabelsRefs: refs(12, 2, 5, 3, 6), Metadata: writev2.Metadata{Type: counter}},
		// With neither, the sender's labels are kept.
		{LabelsRefs: refs(13, 2, 5, 3, 6), Metadata: writev2.Metadata{HelpRef: 8}},
		{LabelsRefs: refs(14)},
		// A duplicate label is replaced.
		{LabelsRefs: refs(15, 2, 5, 2, 6), Metadata: writev2.Metadata{Type: counter}},
	} {
		ts.Samples = []writev2.Sample{{Timestamp: now.UnixMilli(), Value: 1}}
		req.Timeseries = append(req.Timeseries, ts)
	}
	body := snappy.Encode(nil, marshal(t, req))

	stock := teststorage.New(t)
	handler := remote.NewWriteHandler(slog.New(slog.DiscardHandler), nil, stock, remoteapi.MessageTypes{remoteapi.WriteV2MessageType}, true, false)
	r := httptest.NewRequest("POST", "/api/v1/write", bytes.NewReader(body))
	r.Header.Set("Content-Encoding", "snappy")
	r.Header.Set("Content-Type", typeV2)
	w := httptest.NewRecorder()
	handler.ServeHTTP(w, r)
	require.Equal(t, 204, w.Code, w.Body)
	q, err := stock.Querier(now.UnixMilli(), now.UnixMilli())
	require.NoError(t, err)
	defer q.Close()
	var want strings.Builder
	set := q.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".*"))
	for set.Next() {
		want.WriteString(set.At().Labels().String() + " 0 1\n")
	}
	require.NoError(t, set.Err())

	on := newReceiver(t, func(c *remotewrite.Config) { c.TypeAndUnitLabels = true })
	for range 2 { // once with a cold and once with a warm key cache
		a := on.post(body, "Content-Type", typeV2)
		require.Equal(t, 204, a.code, a.text)
		require.Equal(t, want.String(), on.dump(t))
	}
	require.Contains(t, want.String(), `{__name__="b", __type__="counter", __unit__="seconds", z="z"}`)

	off := newReceiver(t, nil)
	off.post(body, "Content-Type", typeV2)
	require.Contains(t, off.dump(t), `{__name__="b", __type__="gauge", __unit__="bytes", z="z"}`)
}

// The label size limit includes the unit, because many series may refer to the same long unit.
func TestTypeAndUnitLabelsAreBounded(t *testing.T) {
	r := newReceiver(t, func(c *remotewrite.Config) { c.TypeAndUnitLabels, c.MaxLabelBytes = true, 100 })
	req := requestV2(1, 1, now.UnixMilli())
	req.Symbols = append(req.Symbols[:0:0], "", "__name__", "m", strings.Repeat("u", 101))
	req.Timeseries[0].LabelsRefs, req.Timeseries[0].Metadata = []uint32{1, 2}, writev2.Metadata{UnitRef: 3}
	a := r.post(snappy.Encode(nil, marshal(t, req)), "Content-Type", typeV2)
	require.Equal(t, 400, a.code)
	require.Contains(t, a.text, "labels of series m are too long")
}

// behind returns a receiver on a lagging node of the same cluster, which has applied only the
// settings.
func (r *receiver) behind(t *testing.T) *receiver {
	t.Helper()
	f, err := fsm.Open(fsm.Options{Dir: t.TempDir()}, "")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, f.Close()) })
	f.Apply(1, 1, entry.EncodeSettings(r.FSM.Settings()))
	f.Publish(1, 1)
	other := newReceiver(t, func(c *remotewrite.Config) {
		c.FSM, c.Proposer = f, r.Node
	})
	return &receiver{r.Node, other.handler, other.otlp}
}

// The response must not depend on how up to date the receiving node is. Of the two samples, one is
// out of order and the other is stored.
func TestSameResponseFromEveryNode(t *testing.T) {
	const late, next = -1000, 1000
	for name, send := range map[string]func(t *testing.T, r *receiver, times ...int64) (code int, bodies string){
		"remote write 1": func(t *testing.T, r *receiver, times ...int64) (int, string) {
			var all []prompb.TimeSeries
			for _, ms := range times {
				all = append(all, series("a", at(ms, 1)))
			}
			a := r.v1(t, all...)
			return a.code, a.text
		},
		"remote write 2": func(t *testing.T, r *receiver, times ...int64) (int, string) {
			var all []writev2.TimeSeries
			for _, ms := range times {
				all = append(all, writev2.TimeSeries{LabelsRefs: []uint32{1, 2}, Samples: []writev2.Sample{{Timestamp: now.UnixMilli() + ms, Value: 1}}})
			}
			body := marshal(t, &writev2.Request{Symbols: []string{"", "__name__", "a"}, Timeseries: all})
			a := r.post(snappy.Encode(nil, body), "Content-Type", typeV2)
			return a.code, a.text + written(a)
		},
		"OTLP": func(t *testing.T, r *receiver, times ...int64) (int, string) {
			m := newResource()
			for _, ms := range times {
				m.gauge("a", ms, 1)
			}
			a := r.export(t, m.md, typeJSON)
			return a.code, a.text
		},
	} {
		t.Run(name, func(t *testing.T) {
			var codes []int
			var bodies []string
			for _, paused := range []bool{false, true} {
				r := newReceiver(t, nil)
				target := r
				if paused {
					target = r.behind(t)
				}
				require.Equal(t, 204, r.v1(t, series("a", at(0, 1))).code)
				for _, times := range [][]int64{{late}, {0}, {late, next}, {late, next}} {
					code, text := send(t, target, times...)
					codes, bodies = append(codes, code), append(bodies, text)
				}
				require.Equal(t, "{__name__=\"a\"} 0 1\n{__name__=\"a\"} 1000 1\n", r.dump(t))
			}
			require.Equal(t, codes[:4], codes[4:])
			require.Equal(t, bodies[:4], bodies[4:])
			require.Equal(t, 400, codes[0])
			require.Less(t, codes[1], 300)
			require.Contains(t, bodies[2], "1 out_of_order")
		})
	}
}

// TestSeriesWithPermutedSymbols writes series whose labels are permutations of the same strings, in
// a different order in each request.
func TestSeriesWithPermutedSymbols(t *testing.T) {
	r := newReceiver(t, nil)
	sets := []labels.Labels{
		labels.FromStrings("__name__", "m", "a", "x", "b", "y"), labels.FromStrings("__name__", "m", "a", "y", "b", "x"),
		labels.FromStrings("__name__", "m", "x", "a", "y", "b"), labels.FromStrings("__name__", "m", "a", "x"),
		labels.FromStrings("__name__", "m", "a", "b"), labels.FromStrings("__name__", "m", "b", "a"),
		labels.FromStrings("__name__", "x", "m", "a"), labels.FromStrings("__name__", "a", "m", "x"),
	}
	want := map[string]int{}
	rng := rand.New(rand.NewPCG(1, 1))
	for round := range 100 {
		symbols := writev2.NewSymbolTable()
		req, v1 := &writev2.Request{}, &prompb.WriteRequest{}
		for _, i := range rng.Perm(len(sets))[:2+rng.IntN(6)] {
			at := now.UnixMilli() - 100_000 + int64(round)
			req.Timeseries = append(req.Timeseries, writev2.TimeSeries{
				LabelsRefs: symbols.SymbolizeLabels(sets[i], nil), Samples: []writev2.Sample{{Timestamp: at, Value: float64(i)}},
			})
			v1.Timeseries = append(v1.Timeseries, prompb.TimeSeries{
				Labels: prompb.FromLabels(sets[i], nil), Samples: []prompb.Sample{{Timestamp: at, Value: float64(i)}},
			})
			want[fmt.Sprintf("%s %d %d", sets[i], at-now.UnixMilli(), i)]++
		}
		req.Symbols = symbols.Symbols()
		body, contentType := marshal(t, req), typeV2
		if round%2 == 1 {
			body, contentType = marshal(t, v1), typeV1
		}
		require.Equal(t, 204, r.post(snappy.Encode(nil, body), "Content-Type", contentType).code)
	}
	got := map[string]int{}
	for line := range strings.Lines(r.dump(t)) {
		got[strings.TrimSpace(line)]++
	}
	require.Equal(t, want, got)
}
