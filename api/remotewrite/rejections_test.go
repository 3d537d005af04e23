// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite_test

import (
	"strings"
	"testing"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"
)

// TestRejections sends each kind of invalid data between two valid series. The valid data must be
// stored, and the invalid data must be rejected and reported.
func TestRejections(t *testing.T) {
	badHistogram := prompb.FromIntHistogram(now.UnixMilli(), tsdbutil.GenerateTestHistogram(1))
	badHistogram.PositiveSpans[0].Length = 99
	labelled := func(pairs ...string) prompb.TimeSeries {
		return prompb.TimeSeries{Labels: pbLabels(pairs...), Samples: []prompb.Sample{at(0, 1)}}
	}
	for name, tc := range map[string]struct {
		bad    prompb.TimeSeries
		text   string
		reason string
	}{
		"too old":        {series("bad", at(-2*3600_000, 1)), "too old sample", "too_old"},
		"too new":        {series("bad", at(11*60_000, 1)), "out of bounds: timestamp is too far in the future", "out_of_bounds"},
		"out of order":   {series("seen", at(-1000, 1)), "out of order sample", "out_of_order"},
		"duplicate":      {series("seen", at(0, 2)), "duplicate sample for timestamp", "duplicate"},
		"no name":        {labelled("a", "b"), `invalid metric name or labels, got {a="b"}`, "invalid_labels"},
		"empty name":     {labelled("__name__", ""), "invalid metric name or labels", "invalid_labels"},
		"not UTF-8":      {labelled("__name__", "x", "a", "\xff"), "invalid metric name or labels", "invalid_labels"},
		"empty label":    {labelled("__name__", "x", "", "v"), "invalid metric name or labels", "invalid_labels"},
		"twice":          {labelled("__name__", "x", "a", "1", "a", "2"), "duplicated label a", "invalid_labels"},
		"10 MB of label": {labelled("__name__", "bad", "a", strings.Repeat("x", 10<<20)), "labels of series bad are too long", "invalid_labels"},
		"histogram": {
			prompb.TimeSeries{Labels: pbLabels("__name__", "h"), Histograms: []prompb.Histogram{badHistogram}},
			"histogram spans specify", "invalid_histogram",
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReceiver(t, nil)
			require.Equal(t, 204, r.v1(t, series("seen", at(0, 1))).code)
			before := r.dump(t)

			a := r.v1(t, series("good1", at(0, 1)), tc.bad, series("good2", at(0, 1)))
			require.Equal(t, "2 0 0", written(a))
			require.Equal(t, 400, a.code)
			require.Contains(t, strings.SplitN(a.text, "\n", 2)[0], tc.text)
			require.Contains(t, a.text, "rejected: 1 "+tc.reason+"; written: 2")
			require.Less(t, len(a.text), 4096)
			require.Equal(t, "{__name__=\"good1\"} 0 1\n{__name__=\"good2\"} 0 1\n"+before, r.dump(t))

			a = r.v1(t, series("good1", at(0, 1)), tc.bad, series("good2", at(0, 1)))
			require.Equal(t, 400, a.code, "a retry must get the same response")
			require.Contains(t, a.text, "written: 2")
		})
	}
}

// TestTruncatedRequestWritesNothing truncates a request at every byte. A request that fails to
// decode must not store anything.
func TestTruncatedRequestWritesNothing(t *testing.T) {
	body := marshal(t, requestV1(3, 2, now.UnixMilli()))
	r := newReceiver(t, nil)
	for n := range body {
		if a := r.post(snappy.Encode(nil, body[:n])); a.code == 204 {
			var req prompb.WriteRequest
			require.NoError(t, req.Unmarshal(body[:n]), "cut at %d", n)
		} else {
			require.Equal(t, 400, a.code)
		}
	}
	require.Equal(t, 4, strings.Count(r.dump(t), "\n"), "only the first two series were ever sent in full")
}

// A labeldrop rule can make two series of a sender equal. Only the second value has failed then.
func TestV1Counts(t *testing.T) {
	r := newReceiver(t, nil)
	good := series("good", at(0, 1))
	good.Histograms = []prompb.Histogram{prompb.FromIntHistogram(now.UnixMilli()+1, tsdbutil.GenerateTestHistogram(1))}
	good.Exemplars = []prompb.Exemplar{{Labels: pbLabels("trace", "a"), Timestamp: now.UnixMilli()}}
	for range 2 { // The second pass is a retry.
		a := r.v1(t, series("twice", at(0, 1)), series("twice", at(0, 2)), good)
		require.Equal(t, 400, a.code)
		require.Equal(t, "2 1 1", written(a))
	}
	require.Empty(t, strings.TrimSpace(written(r.v1(t, good))), "a success has no counts, as in Prometheus")
}

func v2Body(t *testing.T, series ...writev2.TimeSeries) []byte {
	t.Helper()
	return snappy.Encode(nil, marshal(t, &writev2.Request{Symbols: []string{"", "__name__", "a", "b", "help text", "seconds"}, Timeseries: series}))
}

func TestV2Counts(t *testing.T) {
	r := newReceiver(t, nil)
	ts := now.UnixMilli()
	good := writev2.TimeSeries{
		LabelsRefs: []uint32{1, 2},
		Samples:    []writev2.Sample{{Timestamp: ts, Value: 1, StartTimestamp: ts - 1000}, {Timestamp: ts + 1, Value: 2}},
		Histograms: []writev2.Histogram{writev2.FromIntHistogram(0, ts+2, tsdbutil.GenerateTestHistogram(1))},
		Exemplars:  []writev2.Exemplar{{LabelsRefs: []uint32{2, 3}, Value: 1, Timestamp: ts}},
		Metadata:   writev2.Metadata{Type: writev2.Metadata_METRIC_TYPE_GAUGE, HelpRef: 4, UnitRef: 5},
	}
	counts := func(a response) [3]string {
		const p = "X-Prometheus-Remote-Write-"
		return [3]string{a.header.Get(p + "Samples-Written"), a.header.Get(p + "Histograms-Written"), a.header.Get(p + "Exemplars-Written")}
	}
	a := r.post(v2Body(t, good), "Content-Type", typeV2)
	require.Equal(t, 204, a.code, a.text)
	require.Equal(t, [3]string{"2", "1", "1"}, counts(a))
	require.Equal(t, "help text", r.FSM.MetricMetadata()["a"][0].Help)

	for name, tc := range map[string]struct {
		bad  writev2.TimeSeries
		text string
	}{
		"no name":           {writev2.TimeSeries{LabelsRefs: []uint32{2, 3}, Exemplars: good.Exemplars}, `invalid metric name or labels, got {a="b"}`},
		"odd references":    {writev2.TimeSeries{LabelsRefs: []uint32{1}, Samples: good.Samples}, "invalid labelRefs length 1"},
		"outside of table":  {writev2.TimeSeries{LabelsRefs: []uint32{1, 6}, Samples: good.Samples}, "labelRefs 1 (name) = 6 (value) outside of symbols table (size 6)"},
		"metadata outside":  {writev2.TimeSeries{LabelsRefs: []uint32{1, 3}, Samples: good.Samples, Metadata: writev2.Metadata{HelpRef: 9}}, "metadata help_ref 9 outside of symbols table (size 6)"},
		"duplicate samples": {writev2.TimeSeries{LabelsRefs: []uint32{1, 2}, Samples: []writev2.Sample{{Timestamp: ts, Value: 9}}}, "duplicate sample for timestamp"},
	} {
		a := r.post(v2Body(t, tc.bad, good), "Content-Type", typeV2)
		require.Equal(t, 400, a.code, name)
		require.Contains(t, a.text, tc.text, name)
		require.Equal(t, [3]string{"2", "1", "1"}, counts(a), name)
	}
	require.Equal(t, 3, strings.Count(r.dump(t), "\n"), r.dump(t))
}

// TestV2Amplification sends a small request whose references would expand to gigabytes of labels.
func TestV2Amplification(t *testing.T) {
	r := newReceiver(t, nil)
	refs := make([]uint32, 100_000)
	for i := range refs {
		refs[i] = 2
	}
	body := snappy.Encode(nil, marshal(t, &writev2.Request{
		Symbols:    []string{"", "__name__", strings.Repeat("x", 1<<19)},
		Timeseries: []writev2.TimeSeries{{LabelsRefs: refs, Samples: []writev2.Sample{{Timestamp: now.UnixMilli()}}}},
	}))
	a := r.post(body, "Content-Type", typeV2)
	require.Equal(t, 400, a.code)
	require.Contains(t, a.text, "too long")
	require.Empty(t, r.dump(t))
}

func TestV1AndV2ShareTheCache(t *testing.T) {
	r := newReceiver(t, nil)
	require.Equal(t, 204, r.post(snappy.Encode(nil, marshal(t, requestV1(10, 1, now.UnixMilli())))).code)
	a := r.post(snappy.Encode(nil, marshal(t, requestV2(10, 1, now.UnixMilli()+1))), "Content-Type", typeV2)
	require.Equal(t, 204, a.code, a.text)
	require.Equal(t, 20, strings.Count(r.dump(t), "\n"))
	require.Equal(t, "counter help", r.FSM.MetricMetadata()["metric_1_total"][0].Help)
}

// A series whose samples are all rejected must not be written to the log.
func TestRejectedSamplesCreateNoSeries(t *testing.T) {
	r := newReceiver(t, nil)
	before, _ := r.FSM.Applied()
	require.Equal(t, 400, r.v1(t, series("ghost", at(11*60_000, 1))).code)
	after, _ := r.FSM.Applied()
	require.Equal(t, before, after)
	require.Equal(t, 400, r.v1(t, series("ghost", at(11*60_000, 1)), series("real", at(0, 1))).code)
	stats, err := r.FSM.Stats("__name__", 10)
	require.NoError(t, err)
	require.EqualValues(t, 1, stats.NumSeries)
}
