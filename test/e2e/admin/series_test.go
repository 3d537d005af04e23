// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package admin_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// seriesUse is the "series" field of the /api/v1/cluster response.
type seriesUse struct {
	Used      int64
	Limit     int64
	LimitedBy string `json:"limited_by"`
	Top       []struct {
		Metric, Label string
		Series        int64
	}
}

func seriesOf(t *testing.T, n *local.Server) seriesUse {
	t.Helper()
	cl := n.Client()
	defer cl.Close()
	resp, err := cl.Get(t.Context(), "/api/v1/cluster", nil)
	require.NoError(t, err)
	var response struct{ Data struct{ Series seriesUse } }
	require.NoError(t, json.Unmarshal(resp.Body, &response))
	return response.Data.Series
}

// TestSeriesLimit writes series with an unbounded label. At the series limit, the cluster must
// reject new series but keep accepting samples for existing ones, and every node must report the
// label. A delete must free capacity immediately.
func TestSeriesLimit(t *testing.T) {
	t.Parallel()
	const limit = 100
	c := harness.New(t, "--storage.max-series="+fmt.Sprint(limit))
	_, cl := follower(t, c)
	write := func(from, n int) *client.Response {
		t.Helper()
		var rows []prompb.TimeSeries
		for i := range n {
			rows = append(rows, prompb.TimeSeries{
				Labels:  client.Labels("__name__", "http_requests_total", "request_id", fmt.Sprintf("%06d", from+i)),
				Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}},
			})
		}
		body, err := client.Encode(rows)
		require.NoError(t, err)
		resp, err := cl.WriteBody(t.Context(), body)
		require.NoError(t, err)
		return resp
	}
	require.Equal(t, http.StatusNoContent, write(0, limit-10).Status)
	rejected := write(1000, 50)
	require.Equal(t, http.StatusBadRequest, rejected.Status, "the status must not make the sender retry")
	require.Contains(t, string(rejected.Body), "metric http_requests_total is growing because of label request_id")
	require.Equal(t, http.StatusNoContent, write(0, limit-10).Status, "existing series must be accepted")
	for _, n := range c.Nodes {
		use := seriesOf(t, n)
		require.EqualValues(t, limit, use.Limit)
		require.LessOrEqual(t, use.Used, int64(limit))
		require.Eventually(t, func() bool { // The top metrics are recomputed every 10 s.
			top := seriesOf(t, n).Top
			return len(top) > 0 && top[0].Metric == "http_requests_total" && top[0].Label == "request_id"
		}, 30*time.Second, 100*time.Millisecond)
	}
	deleteSeries(t, cl, http.MethodPost, url.Values{"match[]": {"http_requests_total"}})
	require.Equal(t, http.StatusNoContent, write(2000, limit-10).Status)
}
