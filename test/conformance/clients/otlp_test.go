// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package clients_test

import (
	"bytes"
	"compress/gzip"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pcommon"
	"go.opentelemetry.io/collector/pdata/pmetric"
	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestOTLP checks that an acknowledged OTLP export is readable on all nodes, and that an export
// without quorum gets a retryable error.
func TestOTLP(t *testing.T) {
	onSoloAndFollower(t, func(t *testing.T, n *local.Server, others []*local.Server) {
		require.Equal(t, http.StatusOK, export(t, n, 5).Status)
		for _, s := range append(others, n) {
			require.Equal(t, "5", queryJobs(t, s, client.Linearizable), s.Name)
		}
		if len(others) == 0 {
			return
		}
		for _, s := range others {
			require.NoError(t, s.Kill())
		}
		resp := export(t, n, 6)
		require.Equal(t, http.StatusServiceUnavailable, resp.Status, "the OTLP specification requires exporters to retry this status")
		require.NotEmpty(t, resp.Header.Get("Retry-After"))
		require.Equal(t, "5", queryJobs(t, n, client.Local), "an unacknowledged sample must not be visible")
		for _, s := range others {
			require.NoError(t, s.Start())
		}
		for _, s := range append(others, n) {
			harness.WaitReady(t, s)
		}
		require.Equal(t, http.StatusOK, export(t, n, 7).Status)
		require.Equal(t, "7", queryJobs(t, others[0], client.Linearizable))
	}, "--web.enable-otlp-receiver")
}

// export sends the counter "jobs" in the same way as the OpenTelemetry SDKs.
func export(t *testing.T, n *local.Server, value int64) *client.Response {
	t.Helper()
	md := pmetric.NewMetrics()
	m := md.ResourceMetrics().AppendEmpty().ScopeMetrics().AppendEmpty().Metrics().AppendEmpty()
	m.SetName("jobs")
	sum := m.SetEmptySum()
	sum.SetIsMonotonic(true)
	sum.SetAggregationTemporality(pmetric.AggregationTemporalityCumulative)
	p := sum.DataPoints().AppendEmpty()
	p.SetTimestamp(pcommon.NewTimestampFromTime(time.Now()))
	p.SetIntValue(value)
	body, err := pmetricotlp.NewExportRequestFromMetrics(md).MarshalProto()
	require.NoError(t, err)
	var packed bytes.Buffer
	zip := gzip.NewWriter(&packed)
	_, err = zip.Write(body)
	require.NoError(t, err)
	require.NoError(t, zip.Close())
	c := n.Client()
	defer c.Close()
	resp, err := c.Do(t.Context(), http.MethodPost, "/api/v1/otlp/v1/metrics",
		http.Header{"Content-Type": {"application/x-protobuf"}, "Content-Encoding": {"gzip"}}, packed.Bytes())
	require.NoError(t, err)
	return resp
}

func queryJobs(t *testing.T, n *local.Server, level string) string {
	t.Helper()
	c := n.Client().At(level)
	defer c.Close()
	got, err := c.Query(t.Context(), "jobs_total", time.Now().UnixMilli())
	require.NoError(t, err)
	require.Len(t, got.Series, 1)
	return got.Series[0].Points[0].Value
}
