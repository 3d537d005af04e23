// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite_test

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/prompb"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/deucaliondb/deucalion/api/remotewrite"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/solo"
)

const (
	testMaxTime  = 1 << 41
	testMaxLabel = 1 << 20
)

// decodeResult is the output of the decoder for one request.
type decodeResult struct {
	events, families []string
	rejected         map[string]int // rejected samples by reason
	withoutMetadata  int            // number of samples without metadata
	failed           bool
}

// decodeOnce decodes body into s. r must record everything that s receives.
func decodeOnce(s remotewrite.Sink, r *recorder, v2 bool, body []byte) (decodeResult, error) {
	r.events, r.families, r.symbols = nil, map[string]bool{}, nil
	var d remotewrite.Decoder
	rejected, err := d.Decode(s, v2, body, testMaxTime, testMaxLabel)
	slices.Sort(r.events)
	return decodeResult{r.events, slices.Sorted(maps.Keys(r.families)), rejected, d.WithoutMetadata(), err != nil}, err
}

// decode decodes body several times and returns the recorded events. The result must not depend on
// caching: on known keys, on the learned order of the series, or on hash lookups in a real batch.
func decode(t *testing.T, n *solo.Node, v2 bool, body []byte) ([]string, error) {
	t.Helper()
	r := newRecorder()
	cold, err := decodeOnce(r, r, v2, body)
	warm, _ := decodeOnce(r, r, v2, body)
	require.Equal(t, cold, warm, "cached keys changed the result")
	createSeries(t, n, r.known)
	for range 2 { // The first pass learns the order of the series.
		b := n.FSM.NewBatch()
		r := newRecorder()
		known, _ := decodeOnce(spy{b, r}, r, v2, body)
		b.Release()
		require.Equal(t, cold, known, "known series changed the result")
	}
	return cold.events, err
}

// createSeries creates the series on the node.
func createSeries(t *testing.T, n *solo.Node, all map[string]labels.Labels) {
	t.Helper()
	b := n.FSM.NewBatch()
	defer b.Release()
	for _, ls := range all {
		b.Series(ls)
		b.Add(storage.Sample{T: now.UnixMilli()})
	}
	_, err := b.Commit(t.Context(), n)
	require.NoError(t, err)
}

// spy is a sink that looks up series in a real batch and records the data that it receives.
type spy struct {
	*fsm.Batch
	r *recorder
}

func (s spy) recorder() *recorder {
	s.r.current = s.Labels()
	return s.r
}

func (s spy) Add(x storage.Sample)                        { s.recorder().Add(x) }
func (s spy) Exemplar(e exemplar.Exemplar)                { s.recorder().Exemplar(e) }
func (s spy) Metadata(family string, m metadata.Metadata) { s.recorder().Metadata(family, m) }

// oracle computes the expected events from a request decoded by Prometheus's generated code.
type oracle struct {
	recorder *recorder
	builder  labels.ScratchBuilder
}

func (o *oracle) beginSeries(ls labels.Labels) bool {
	if _, dup := ls.HasDuplicateLabelNames(); dup || !ls.Has(model.MetricNameLabel) || !ls.IsValid(model.UTF8Validation) {
		return false
	}
	o.recorder.current = ls.WithoutEmpty()
	return true
}

func (o *oracle) float(st, t int64, v float64) {
	if t <= testMaxTime {
		o.recorder.Add(storage.Sample{ST: st, T: t, V: v})
	}
}

func (o *oracle) histogram(st, t int64, h *histogram.Histogram, fh *histogram.FloatHistogram) {
	const top = histogram.ExponentialSchemaMax
	switch {
	case t > testMaxTime:
	case h != nil:
		if histogram.IsExponentialSchemaReserved(h.Schema) && h.Schema > top && h.ReduceResolution(top) != nil {
			return
		}
		if h.Validate() == nil {
			o.recorder.Add(storage.Sample{ST: st, T: t, H: h})
		}
	default:
		if histogram.IsExponentialSchemaReserved(fh.Schema) && fh.Schema > top && fh.ReduceResolution(top) != nil {
			return
		}
		if fh.Validate() == nil {
			o.recorder.Add(storage.Sample{ST: st, T: t, FH: fh})
		}
	}
}

func (o *oracle) exemplar(e exemplar.Exemplar) {
	runes := 0
	e.Labels.Range(func(l labels.Label) {
		runes += utf8.RuneCountInString(l.Name) + utf8.RuneCountInString(l.Value)
	})
	if runes <= exemplar.ExemplarMaxLabelSetLength && e.Ts <= testMaxTime {
		o.recorder.Exemplar(e)
	}
}

func (o *oracle) events() []string {
	slices.Sort(o.recorder.events)
	return o.recorder.events
}

func oracleV1(req *prompb.WriteRequest) []string {
	o := &oracle{recorder: newRecorder()}
	for _, ts := range req.Timeseries {
		if !o.beginSeries(ts.ToLabels(&o.builder, nil)) {
			continue
		}
		for _, s := range ts.Samples {
			o.float(0, s.Timestamp, s.Value)
		}
		for _, h := range ts.Histograms {
			if h.IsFloatHistogram() {
				o.histogram(0, h.Timestamp, nil, h.ToFloatHistogram())
			} else {
				o.histogram(0, h.Timestamp, h.ToIntHistogram(), nil)
			}
		}
		for _, e := range ts.Exemplars {
			o.exemplar(e.ToExemplar(&o.builder, nil))
		}
	}
	return o.events()
}

func oracleV2(req *writev2.Request) []string {
	o := &oracle{recorder: newRecorder()}
	for _, ts := range req.Timeseries {
		ls, err := ts.ToLabels(&o.builder, req.Symbols)
		if err != nil {
			continue
		}
		if ts.Metadata.HelpRef+ts.Metadata.UnitRef > 0 {
			if _, err := ts.ToMetadata(req.Symbols); err != nil {
				continue
			}
		}
		if !o.beginSeries(ls) {
			continue
		}
		for _, s := range ts.Samples {
			o.float(s.StartTimestamp, s.Timestamp, s.Value)
		}
		for _, h := range ts.Histograms {
			if h.IsFloatHistogram() {
				o.histogram(h.StartTimestamp, h.Timestamp, nil, h.ToFloatHistogram())
			} else {
				o.histogram(h.StartTimestamp, h.Timestamp, h.ToIntHistogram(), nil)
			}
		}
		for _, e := range ts.Exemplars {
			if ex, err := e.ToExemplar(&o.builder, req.Symbols); err == nil {
				o.exemplar(ex)
			}
		}
	}
	return o.events()
}

// recorder is a sink that records its input as text and caches the keys that it has seen.
type recorder struct {
	known    map[string]labels.Labels
	symbols  []string
	current  labels.Labels
	events   []string
	families map[string]bool
}

func newRecorder() *recorder {
	return &recorder{known: map[string]labels.Labels{}, families: map[string]bool{}}
}

func (r *recorder) record(format string, args ...any) {
	r.events = append(r.events, r.current.String()+" "+fmt.Sprintf(format, args...))
}

func (r *recorder) SeriesByKey(key []byte) (ok bool) {
	ls, ok := r.known[string(key)]
	if ok {
		r.current = ls
	}
	return ok
}

// SeriesByPrefix returns the shortest matching key, because a real batch may predict any series.
func (r *recorder) SeriesByPrefix(raw []byte) (n int) {
	for key, ls := range r.known {
		if strings.HasPrefix(string(raw), key) && (n == 0 || len(key) < n) {
			n, r.current = len(key), ls
		}
	}
	return n
}

func (r *recorder) Symbol(text []byte) { r.symbols = append(r.symbols, string(text)) }

func (r *recorder) SeriesBySymbols(packed []byte) bool {
	var key []byte
	for len(packed) > 0 {
		var pair [2]string
		for i := range pair {
			ref, n := protowire.ConsumeVarint(packed)
			if n < 0 || ref >= uint64(len(r.symbols)) {
				return false
			}
			pair[i], packed = r.symbols[ref], packed[n:]
		}
		key = seriestable.AppendKey(key, pair[0], pair[1])
	}
	return r.SeriesByKey(key)
}

func (r *recorder) Series(ls labels.Labels) {
	r.known[keyOf(ls)] = ls
	r.current = ls
}

func keyOf(ls labels.Labels) string {
	var key []byte
	ls.Range(func(l labels.Label) { key = seriestable.AppendKey(key, l.Name, l.Value) })
	return string(key)
}

func (r *recorder) Labels() labels.Labels { return r.current }

func (r *recorder) Add(x storage.Sample) {
	switch {
	case x.H != nil:
		r.record("histogram %d %d %s", x.ST, x.T, histText(x.H))
	case x.FH != nil:
		r.record("float histogram %d %d %s", x.ST, x.T, floatHistText(x.FH))
	default:
		r.record("float %d %d %x", x.ST, x.T, math.Float64bits(x.V))
	}
}

func (r *recorder) Extra(t int64, v float64)                                            { r.Add(storage.Sample{T: t, V: v}) }
func (r *recorder) Start(int64, int64, *histogram.Histogram, *histogram.FloatHistogram) {}

func (r *recorder) Exemplar(e exemplar.Exemplar) { r.record("exemplar %s", exemplarText(e)) }
func (r *recorder) Metadata(family string, m metadata.Metadata) {
	r.families[fmt.Sprintf("%q %+v", family, m)] = true
}

func histText(h *histogram.Histogram) string {
	return fmt.Sprintf("%d %d %x %d %d %x %v %v %v %v %v", h.CounterResetHint, h.Schema, math.Float64bits(h.ZeroThreshold),
		h.ZeroCount, h.Count, math.Float64bits(h.Sum), h.PositiveSpans, h.NegativeSpans, h.PositiveBuckets, h.NegativeBuckets, h.CustomValues)
}

func floatHistText(h *histogram.FloatHistogram) string {
	return fmt.Sprintf("%d %d %x %v %v %x %v %v %v %v %v", h.CounterResetHint, h.Schema, math.Float64bits(h.ZeroThreshold),
		h.ZeroCount, h.Count, math.Float64bits(h.Sum), h.PositiveSpans, h.NegativeSpans, h.PositiveBuckets, h.NegativeBuckets, h.CustomValues)
}

func exemplarText(e exemplar.Exemplar) string {
	return fmt.Sprintf("%s %d %x %v", e.Labels, e.Ts, math.Float64bits(e.Value), e.HasTs)
}

// FuzzDecodeV1 compares the hand-written decoder with the generated one. The hand-written decoder
// may be stricter (about groups and overlong numbers). But whenever it accepts a body, the
// generated one must accept it with the same result, and it must accept everything that the
// generated encoder writes.
func FuzzDecodeV1(f *testing.F) {
	for _, body := range seedsV1(f) {
		f.Add(body)
	}
	n := solo.New(f, entry.Settings{}, storage.Options{})
	f.Fuzz(func(t *testing.T, body []byte) {
		events, err := decode(t, n, false, body)
		var req prompb.WriteRequest
		generatedErr := req.Unmarshal(body)
		if err == nil {
			require.NoError(t, generatedErr)
			require.Equal(t, oracleV1(&req), events)
		}
		if generatedErr != nil {
			return
		}
		stripUnknown(&req)
		canonical, err := req.Marshal()
		require.NoError(t, err)
		events, err = decode(t, n, false, canonical)
		require.NoError(t, err)
		require.Equal(t, oracleV1(&req), events)
	})
}

// FuzzDecodeV2 is like FuzzDecodeV1, for version 2.
func FuzzDecodeV2(f *testing.F) {
	for _, body := range seedsV2(f) {
		f.Add(body)
	}
	n := solo.New(f, entry.Settings{}, storage.Options{})
	f.Fuzz(func(t *testing.T, body []byte) {
		events, err := decode(t, n, true, body)
		var req writev2.Request
		generatedErr := req.Unmarshal(body)
		if err == nil {
			require.NoError(t, generatedErr)
			require.Equal(t, oracleV2(&req), events)
		}
		if generatedErr != nil || len(req.Symbols) > 0 && req.Symbols[0] != "" {
			return
		}
		stripUnknownV2(&req)
		canonical, err := req.Marshal()
		require.NoError(t, err)
		events, err = decode(t, n, true, canonical)
		require.NoError(t, err)
		require.Equal(t, oracleV2(&req), events)
	})
}

// stripUnknown drops unknown fields, which the generated types would otherwise preserve and encode
// again.
func stripUnknown(req *prompb.WriteRequest) {
	req.XXX_unrecognized = nil
	for i := range req.Timeseries {
		ts := &req.Timeseries[i]
		ts.XXX_unrecognized = nil
		for j := range ts.Labels {
			ts.Labels[j].XXX_unrecognized = nil
		}
		for j := range ts.Samples {
			ts.Samples[j].XXX_unrecognized = nil
		}
		for j := range ts.Histograms {
			ts.Histograms[j].XXX_unrecognized = nil
		}
	}
}

func stripUnknownV2(req *writev2.Request) {
	req.XXX_unrecognized = nil
	for i := range req.Timeseries {
		ts := &req.Timeseries[i]
		ts.XXX_unrecognized, ts.Metadata.XXX_unrecognized = nil, nil
		for j := range ts.Samples {
			ts.Samples[j].XXX_unrecognized = nil
		}
	}
}
