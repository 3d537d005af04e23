// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pcommon"
	"go.opentelemetry.io/collector/pdata/pmetric"
	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster"
)

// newOTLPInstance returns an instance with the OTLP receiver enabled. section is the otlp section
// of its configuration.
func newOTLPInstance(t *testing.T, section string, change func(*api.Config)) *instance {
	t.Helper()
	conf, err := config.Load("otlp: {"+section+"}", slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	return newInstance(t, func(c *api.Config) {
		c.Write.EnableOTLP = true
		c.PrometheusConfig = func() config.Config { return *conf }
		if change != nil {
			change(c)
		}
	})
}

// point returns a request with a single sum data point.
func point(name string, at time.Time, v float64, temporality pmetric.AggregationTemporality) pmetricotlp.ExportRequest {
	md := pmetric.NewMetrics()
	rm := md.ResourceMetrics().AppendEmpty()
	rm.Resource().Attributes().PutStr("service.name", "svc")
	rm.Resource().Attributes().PutStr("k8s.pod", "p1")
	m := rm.ScopeMetrics().AppendEmpty().Metrics().AppendEmpty()
	m.SetName(name)
	m.SetUnit("s")
	sum := m.SetEmptySum()
	sum.SetIsMonotonic(true)
	sum.SetAggregationTemporality(temporality)
	p := sum.DataPoints().AppendEmpty()
	p.SetStartTimestamp(pcommon.NewTimestampFromTime(at.Add(-time.Second)))
	p.SetTimestamp(pcommon.NewTimestampFromTime(at))
	p.SetDoubleValue(v)
	return pmetricotlp.NewExportRequestFromMetrics(md)
}

func (i *instance) sendOTLP(t *testing.T, req pmetricotlp.ExportRequest) response {
	t.Helper()
	body, err := req.MarshalProto()
	require.NoError(t, err)
	var zipped bytes.Buffer
	zw := gzip.NewWriter(&zipped)
	_, err = zw.Write(body)
	require.NoError(t, err)
	require.NoError(t, zw.Close())
	return i.do(http.MethodPost, "/api/v1/otlp/v1/metrics", zipped.String(), "Content-Type", "application/x-protobuf", "Content-Encoding", "gzip")
}

func TestOTLPIsOffByDefault(t *testing.T) {
	a := newInstance(t, nil).sendOTLP(t, point("a", time.Now(), 1, pmetric.AggregationTemporalityCumulative))
	require.Equal(t, 404, a.code)
	require.Contains(t, a.text, "otlp write receiver needs to be enabled with --web.enable-otlp-receiver")
}

func TestOTLP(t *testing.T) {
	for section, want := range map[string]string{
		"":                                       `{__name__="run_time_seconds_total", job="svc"}`,
		"promote_resource_attributes: [k8s.pod]": `{__name__="run_time_seconds_total", job="svc", k8s_pod="p1"}`,
		"translation_strategy: NoUTF8EscapingWithSuffixes":     `{__name__="run.time_seconds_total", job="svc"}`,
		"translation_strategy: NoTranslation":                  `{__name__="run.time", job="svc"}`,
		"translation_strategy: UnderscoreEscapingWithSuffixes": `{__name__="run_time_seconds_total", job="svc"}`,
	} {
		t.Run(section, func(t *testing.T) {
			i := newOTLPInstance(t, section, nil)
			a := i.sendOTLP(t, point("run.time", time.Now(), 7, pmetric.AggregationTemporalityCumulative))
			require.Equal(t, 200, a.code, a.text)
			require.NotEmpty(t, a.header.Get("X-Deucalion-Index"))
			require.Equal(t, "solo", a.header.Get("X-Deucalion-Node"))
			got := i.series(t, `{__name__=~"run.*"}`)
			require.Equal(t, []string{want + " 7"}, got)
		})
	}
}

func TestOTLPTypeAndUnitLabels(t *testing.T) {
	i := newOTLPInstance(t, "", func(c *api.Config) { c.Write.TypeAndUnitLabels = true })
	require.Equal(t, 200, i.sendOTLP(t, point("x", time.Now(), 7, pmetric.AggregationTemporalityCumulative)).code)
	require.Equal(t, []string{`{__name__="x_seconds_total", __type__="counter", __unit__="seconds", job="svc"} 7`}, i.series(t, `{__name__=~"x.*"}`))
}

func TestOTLPDelta(t *testing.T) {
	send := func(i *instance) response {
		now := time.Now()
		i.sendOTLP(t, point("d", now.Add(-2*time.Second), 3, pmetric.AggregationTemporalityDelta))
		return i.sendOTLP(t, point("d", now.Add(-time.Second), 4, pmetric.AggregationTemporalityDelta))
	}
	i := newOTLPInstance(t, "", nil)
	require.NotEqual(t, 200, send(i).code, "deltas must be rejected unless a delta feature is enabled")
	i = newOTLPInstance(t, "", func(c *api.Config) { c.Write.ConvertDelta = true })
	require.Equal(t, 200, send(i).code)
	require.Equal(t, []string{`{__name__="d_seconds_total", job="svc"} 7`}, i.series(t, `{__name__=~"d.*"}`))
	i = newOTLPInstance(t, "", func(c *api.Config) { c.Write.NativeDelta = true })
	require.Equal(t, 200, send(i).code)
	require.Len(t, i.series(t, `{__name__=~"d.*"}`), 1)
	require.True(t, strings.HasSuffix(i.series(t, `{__name__=~"d.*"}`)[0], " 4"))
}

func TestOTLPTooLarge(t *testing.T) {
	i := newOTLPInstance(t, "", nil)
	i.Set(state{ProposeErr: fmt.Errorf("entry: %w", cluster.ErrTooLarge)})
	require.Equal(t, 413, i.sendOTLP(t, point("b", time.Now(), 2, pmetric.AggregationTemporalityCumulative)).code)
}

// A failed commit must return 503. Prometheus's handler returns 200 in that case.
func TestOTLPWithoutQuorum(t *testing.T) {
	for name, change := range map[string]func(*api.Config){
		"cumulative": nil,
		"converted":  func(c *api.Config) { c.Write.ConvertDelta = true },
	} {
		t.Run(name, func(t *testing.T) {
			i := newOTLPInstance(t, "", change)
			temporality := pmetric.AggregationTemporalityCumulative
			if change != nil {
				temporality = pmetric.AggregationTemporalityDelta
			}
			i.Set(state{ProposeErr: cluster.ErrNoLeader})
			at := time.Now()
			a := i.sendOTLP(t, point("a", at, 1, temporality))
			require.Equal(t, 503, a.code, a.text)
			require.Equal(t, "1", a.header.Get("Retry-After"))
			require.Empty(t, a.header.Get("X-Deucalion-Index"))
			require.Contains(t, a.text, "no leader")
			i.Set(state{})
			require.Empty(t, i.series(t, `{__name__=~".+"}`))
			if change == nil {
				require.Equal(t, 200, i.sendOTLP(t, point("a", at, 1, temporality)).code)
				require.Len(t, i.series(t, `{__name__="a_seconds_total"}`), 1)
			}
		})
	}
}
