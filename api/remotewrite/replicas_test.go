// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pcommon"
	"go.opentelemetry.io/collector/pdata/pmetric"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// haReceiver returns a receiver that is configured with replica labels.
func haReceiver(t *testing.T) *receiver {
	r := newReceiver(t, nil)
	s := r.FSM.Settings()
	s.MinVersion, s.ReplicaLabels = entry.Level, "__replica__\nreplica"
	_, err := r.Propose(t.Context(), entry.EncodeSettings(s))
	require.NoError(t, err)
	return r
}

// Two replicas of an HA pair must produce a single series with every protocol, even if a proxy has
// merged their requests.
func TestReplicas(t *testing.T) {
	// The samples as replica and time in seconds. Replica a is elected, and b takes over with its
	// last sample, when a is more than 1.5 intervals and 10 seconds behind.
	const sent = "a0 b10 a15 b25 a30 b40 b55 b70"
	times := func(f func(replica string, ms int64)) {
		for _, x := range strings.Fields(sent) {
			s := int64(0)
			_, err := fmt.Sscanf(x[1:], "%d", &s)
			require.NoError(t, err)
			f(x[:1], s*1000-75_000)
		}
	}
	want := ""
	for _, s := range []int{0, 15, 30, 40, 55, 70} {
		want += fmt.Sprintf("{__name__=\"x\"} %d %d\n", s*1000-75_000, s)
	}
	value := func(ms int64) float64 { return float64(ms/1000 + 75) }
	for name, send := range map[string]func(r *receiver){
		"remote write 1.0": func(r *receiver) {
			times(func(replica string, ms int64) {
				a := r.v1(t, prompb.TimeSeries{Labels: pbLabels("__name__", "x", "replica", replica), Samples: []prompb.Sample{at(ms, value(ms))}})
				require.Equal(t, 204, a.code, a.text)
			})
		},
		"joined": func(r *receiver) {
			var all []prompb.TimeSeries
			times(func(replica string, ms int64) {
				all = append(all, prompb.TimeSeries{Labels: pbLabels("__name__", "x", "replica", replica), Samples: []prompb.Sample{at(ms, value(ms))}})
				if len(all) == 2 {
					require.Equal(t, 204, r.v1(t, all...).code)
					all = nil
				}
			})
		},
		"remote write 2.0": func(r *receiver) {
			times(func(replica string, ms int64) {
				symbols := writev2.NewSymbolTable()
				refs := []uint32{symbols.Symbolize("__name__"), symbols.Symbolize("x"), symbols.Symbolize("replica"), symbols.Symbolize(replica)}
				s := at(ms, value(ms))
				req := &writev2.Request{Timeseries: []writev2.TimeSeries{{
					LabelsRefs: refs, Samples: []writev2.Sample{{Timestamp: s.Timestamp, Value: s.Value}},
					Exemplars: []writev2.Exemplar{{LabelsRefs: []uint32{symbols.Symbolize("trace"), symbols.Symbolize(replica)}, Value: 1, Timestamp: s.Timestamp - 7000*int64(replica[0]-'a')}},
				}}}
				req.Symbols = symbols.Symbols()
				a := r.post(snappy.Encode(nil, marshal(t, req)), "Content-Type", typeV2)
				require.Equal(t, 204, a.code, a.text)
				require.Equal(t, "1", a.header.Get("X-Prometheus-Remote-Write-Samples-Written"), "a deduplicated sample counts as written")
			})
		},
		"OTLP": func(r *receiver) {
			times(func(replica string, ms int64) {
				md := pmetric.NewMetrics()
				m := md.ResourceMetrics().AppendEmpty().ScopeMetrics().AppendEmpty().Metrics().AppendEmpty()
				m.SetName("x")
				p := m.SetEmptyGauge().DataPoints().AppendEmpty()
				p.SetTimestamp(pcommon.Timestamp((now.UnixMilli() + ms) * 1e6))
				p.SetDoubleValue(value(ms))
				p.Attributes().PutStr("replica", replica)
				rejected, why := r.export(t, md, typeV1).partial(t)
				require.Zero(t, rejected, why)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := haReceiver(t)
			send(r)
			require.Equal(t, want, r.dump(t))
		})
	}
}

// A standby's histograms fill the gap after a failover, just like floats.
func TestReplicasWithHistograms(t *testing.T) {
	r := haReceiver(t)
	for _, x := range []struct {
		by string
		s  int64
	}{{"a", 0}, {"b", 10}, {"a", 15}, {"b", 25}, {"a", 30}, {"b", 40}, {"b", 55}, {"b", 70}} {
		ts := prompb.TimeSeries{Labels: pbLabels("__name__", "h", "__replica__", x.by)}
		ts.Histograms = append(ts.Histograms, prompb.FromIntHistogram(now.UnixMilli()+x.s*1000-75_000, tsdbutil.GenerateTestHistogram(x.s)))
		require.Equal(t, 204, r.v1(t, ts).code)
	}
	require.Equal(t, 6, strings.Count(r.dump(t), "count"))
	require.Contains(t, r.dump(t), " -35000 ", "the standby's sample must fill the gap")
}

// Version 2.0 has a shortcut for a series with the same replica label as the previous one. It must
// not mistake other references for that label, nor a series of another sender for one of that
// replica.
func TestReplicasInBothVersions(t *testing.T) {
	v1, v2 := haReceiver(t), haReceiver(t)
	for round := range int64(8) {
		var all []prompb.TimeSeries
		symbols, req := writev2.NewSymbolTable(), &writev2.Request{}
		for i := range 300 {
			pairs := []string{"__name__", "x", "a", fmt.Sprint(i), "replica", "a"}
			switch {
			case i%7 == 3: // A value and the next name have the references of the replica label.
				pairs = []string{"__name__", "x", "Z", "replica", "a", fmt.Sprint(i)}
			case i%5 == 2 && round > 2:
				pairs[5] = "b"
			}
			s := at(round*15_000-200_000, float64(i))
			all = append(all, prompb.TimeSeries{Labels: pbLabels(pairs...), Samples: []prompb.Sample{s}})
			series := writev2.TimeSeries{Samples: []writev2.Sample{{Timestamp: s.Timestamp, Value: s.Value}}}
			for _, text := range pairs {
				series.LabelsRefs = append(series.LabelsRefs, symbols.Symbolize(text))
			}
			req.Timeseries = append(req.Timeseries, series)
		}
		req.Symbols = symbols.Symbols()
		require.Equal(t, 204, v1.v1(t, all...).code)
		require.Equal(t, 204, v2.post(snappy.Encode(nil, marshal(t, req)), "Content-Type", typeV2).code)
	}
	require.Equal(t, v1.dump(t), v2.dump(t))
}
