// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite_test

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api/remotewrite"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/deny"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/test/testkit/solo"
)

// denySamples stores a rule for each selector, which is also its ID.
func denySamples(tb testing.TB, n *solo.Node, lifetime time.Duration, selectors ...string) {
	var c kv.Changes
	for _, s := range selectors {
		deny.Stored.Set(&c, s, deny.Rule{ID: s, Target: deny.Target{Selector: s}, Expires: time.Now().Add(lifetime)})
	}
	require.NoError(tb, fsm.KVWriter{Proposer: n}.Put(tb.Context(), kv.Unfenced, c))
}

func TestDeniedSamplesAreDroppedUntilTheExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReceiver(t, nil)
		send := func(ms int64, names ...string) {
			var all []prompb.TimeSeries
			for _, name := range names {
				all = append(all, series(name, at(ms, 1)))
			}
			a := r.v1(t, all...)
			require.Equal(t, http.StatusNoContent, a.code, a.text)
		}
		send(1, "a", "bad")
		denySamples(t, r.Node, time.Hour, `{__name__=~"bad.*"}`)
		denySamples(t, r.Node, time.Minute, `c`)
		send(2, "a", "bad", "bad_new", "c")
		r.FSM.LimitSeries(fsm.SeriesLimit{Series: 2, Node: "n1"})
		send(3, "a", "bad", "bad_new", "c") // The limit does not reject a denied series.
		r.FSM.LimitSeries(fsm.SeriesLimit{})
		time.Sleep(time.Minute)
		send(4, "a", "bad", "c")
		time.Sleep(time.Hour)
		send(5, "a", "bad")
		require.Equal(t, `{__name__="a"} 1 1
{__name__="a"} 2 1
{__name__="a"} 3 1
{__name__="a"} 4 1
{__name__="a"} 5 1
{__name__="bad"} 1 1
{__name__="bad"} 5 1
{__name__="c"} 4 1
`, r.dump(t))
		expired := deny.Expired(r.FSM, time.Now().Add(-30*time.Minute))
		require.NoError(t, fsm.KVWriter{Proposer: r}.Put(t.Context(), kv.Unfenced, expired))
		require.Equal(t, []string{`{__name__=~"bad.*"}`}, deny.Stored.IDs(r.FSM))
	})
}

// Prometheus reports a failure if a success has no written samples.
func TestDeniedRequestCountsAsWritten(t *testing.T) {
	r := newReceiver(t, nil)
	send := func(ms int64) {
		body, err := requestV2(10, 2, now.UnixMilli()+ms).OptimizedMarshal(nil)
		require.NoError(t, err)
		a := r.post(snappy.Encode(nil, body), "Content-Type", typeV2)
		require.Equal(t, http.StatusNoContent, a.code, a.text)
		require.Equal(t, "20", a.header.Get("X-Prometheus-Remote-Write-Samples-Written"))
	}
	send(-60_000)
	before := r.dump(t)
	denySamples(t, r.Node, time.Hour, `{job="node"}`)
	send(-30_000)
	send(0)
	require.Equal(t, before, r.dump(t))
}

func TestDeniedExemplarsAreOnlyRestored(t *testing.T) {
	r := newReceiver(t, nil)
	restore := r.handler.(*remotewrite.Handler)
	r.v1(t, series("a", at(1, 1)))
	denySamples(t, r.Node, time.Hour, "a")
	withExemplar := series("a")
	withExemplar.Exemplars = []prompb.Exemplar{{Labels: []prompb.Label{{Name: "trace", Value: "1"}}, Timestamp: now.UnixMilli()}}
	empty := r.FSM.ExemplarBytes()
	require.Equal(t, http.StatusNoContent, r.v1(t, withExemplar).code)
	require.Equal(t, empty, r.FSM.ExemplarBytes())
	body := snappy.Encode(nil, marshal(t, &prompb.WriteRequest{Timeseries: []prompb.TimeSeries{withExemplar}}))
	restore.ServeRestore(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", bytes.NewReader(body)))
	require.Greater(t, r.FSM.ExemplarBytes(), empty)
}

func TestDeniedDeltasAreNotSummed(t *testing.T) {
	c := newDeltaCluster(t, entry.Settings{}, nil)
	c.send(t, 0, 10, 1).accepted(t)
	denySamples(t, c.Node, time.Hour, "a_total")
	c.send(t, 1, 20, 2).accepted(t)
	c.send(t, 0, 5, 4).accepted(t) // It would be late.
	denySamples(t, c.Node, 0, "a_total")
	c.send(t, 0, 30, 8).accepted(t)
	require.Equal(t, []string{"10 1", "30 9"}, c.sums(t))
}

// BenchmarkDenyRules compares the CPU time of whole requests, as in BenchmarkHandler, without rules
// and with 100. The two receivers take turns, so that other load affects both alike.
func BenchmarkDenyRules(b *testing.B) {
	selectors := []string{`{pod="server-7"}`, `{pod=~"server-19.0",job="node"}`}
	for i := range 98 {
		forms := []string{
			`{namespace="team-%d"}`, `metric_%d_total{job="node",zone="b"}`, `{__name__=~"app_%d_.*"}`,
			`{job="node",pod=~".*-canary-%d"}`, `{instance=~"10\\.%d1\\..+",container!="proxy"}`,
		}
		selectors = append(selectors, fmt.Sprintf(forms[i%len(forms)], i))
	}
	b.Run("1.0", func(b *testing.B) {
		benchmarkDeny(b, selectors, typeV1, func(t int64) []byte { return marshal(b, requestV1(2000, 1, t)) })
	})
	b.Run("2.0", func(b *testing.B) {
		benchmarkDeny(b, selectors, typeV2, func(t int64) []byte {
			body, err := requestV2(2000, 1, t).OptimizedMarshal(nil)
			require.NoError(b, err)
			return body
		})
	})
	b.Run("new series", func(b *testing.B) {
		benchmarkDeny(b, selectors, typeV1, func(t int64) []byte {
			req := requestV1(2000, 1, t)
			for i := range req.Timeseries {
				req.Timeseries[i].Labels[1].Value = fmt.Sprint(t)
			}
			return marshal(b, req)
		})
	})
}

func benchmarkDeny(b *testing.B, selectors []string, contentType string, body func(t int64) []byte) {
	const requestsPerTurn = 20
	receivers := [2]*receiver{newReceiver(b, nil), newReceiver(b, nil)}
	t := now.UnixMilli()
	for _, r := range receivers {
		require.Equal(b, http.StatusNoContent, r.post(snappy.Encode(nil, body(t)), "Content-Type", contentType).code)
	}
	denySamples(b, receivers[1].Node, time.Hour, selectors...)
	var spent [2]time.Duration
	for turn := 0; b.Loop(); turn++ {
		var bodies [requestsPerTurn][]byte
		for i := range bodies {
			t++
			bodies[i] = snappy.Encode(nil, body(t))
		}
		for _, i := range []int{turn % 2, 1 - turn%2} {
			watch := cpu.StartStopwatch()
			for _, body := range bodies {
				require.Equal(b, http.StatusNoContent, receivers[i].post(body, "Content-Type", contentType).code)
			}
			spent[i] += watch.Stop()
		}
	}
	samples := float64(b.N * requestsPerTurn * 2000)
	b.ReportMetric(float64(spent[0])/samples, "cpu-ns/sample-without")
	b.ReportMetric(float64(spent[1])/samples, "cpu-ns/sample-with")
	b.ReportMetric(100*(float64(spent[1])/float64(spent[0])-1), "%more")
}
