// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package clients_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pcommon"
	"go.opentelemetry.io/collector/pdata/pmetric"
	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// sample is a sample of the metric "late", with the value of its label i and its timestamp.
type sample struct {
	i  string
	ms int64
}

// writers holds a write function for each protocol. Each expects a partial rejection and returns
// the response body, which reports the number of rejected samples.
var writers = map[string]func(ctx context.Context, c *client.Client, all ...sample) (body string, err error){
	"rw1": func(ctx context.Context, c *client.Client, all ...sample) (string, error) {
		req := &prompb.WriteRequest{}
		for _, s := range all {
			req.Timeseries = append(req.Timeseries, prompb.TimeSeries{
				Labels: client.Labels("__name__", "late", "i", s.i), Samples: []prompb.Sample{{Timestamp: s.ms, Value: 1}},
			})
		}
		body, err := client.EncodeRequest(req)
		if err != nil {
			return "", err
		}
		resp, err := c.WriteBody(ctx, body)
		return rejectionBody(resp, err, http.StatusBadRequest)
	},
	"rw2": func(ctx context.Context, c *client.Client, all ...sample) (string, error) {
		req := &writev2.Request{Symbols: []string{"", "__name__", "late", "i"}}
		for _, s := range all {
			req.Symbols = append(req.Symbols, s.i)
			req.Timeseries = append(req.Timeseries, writev2.TimeSeries{
				LabelsRefs: []uint32{1, 2, 3, uint32(len(req.Symbols) - 1)}, Samples: []writev2.Sample{{Timestamp: s.ms, Value: 1}},
			})
		}
		raw, err := req.Marshal()
		if err != nil {
			return "", err
		}
		resp, err := c.Do(ctx, http.MethodPost, "/api/v1/write", http.Header{
			"Content-Encoding": {"snappy"}, "Content-Type": {"application/x-protobuf;proto=io.prometheus.write.v2.Request"},
		}, snappy.Encode(nil, raw))
		if err == nil && resp.Status == http.StatusBadRequest && resp.Header.Get("X-Prometheus-Remote-Write-Samples-Written") != fmt.Sprint(len(all)-1) {
			return "", fmt.Errorf("wrong number of written samples in the response headers: %v", resp.Header)
		}
		return rejectionBody(resp, err, http.StatusBadRequest)
	},
	"otlp": func(ctx context.Context, c *client.Client, all ...sample) (string, error) {
		md := pmetric.NewMetrics()
		list := md.ResourceMetrics().AppendEmpty().ScopeMetrics().AppendEmpty().Metrics()
		for _, s := range all {
			m := list.AppendEmpty()
			m.SetName("late")
			p := m.SetEmptyGauge().DataPoints().AppendEmpty()
			p.SetTimestamp(pcommon.NewTimestampFromTime(time.UnixMilli(s.ms)))
			p.SetDoubleValue(1)
			p.Attributes().PutStr("i", s.i)
		}
		raw, err := pmetricotlp.NewExportRequestFromMetrics(md).MarshalJSON()
		if err != nil {
			return "", err
		}
		resp, err := c.Do(ctx, http.MethodPost, "/api/v1/otlp/v1/metrics", http.Header{"Content-Type": {"application/json"}}, raw)
		return rejectionBody(resp, err, http.StatusOK)
	},
}

// rejectionBody returns the body of the response to a partially rejected request. It returns an
// error unless the response has the given status.
func rejectionBody(resp *client.Response, err error, status int) (string, error) {
	if err == nil && resp.Status != status {
		err = resp.Err()
		if err == nil {
			err = fmt.Errorf("status %d", resp.Status)
		}
	}
	if err != nil {
		return "", err
	}
	return string(resp.Body), nil
}

// TestOutOfOrderThroughLaggingFollower writes through a follower that was paused and is still
// catching up. The follower must not acknowledge samples that are rejected when the log is applied,
// and the other samples in each request must be stored.
func TestOutOfOrderThroughLaggingFollower(t *testing.T) {
	const series = 60
	c := harness.New(t, "--web.enable-otlp-receiver", harness.WithoutWindow(t))
	leader := harness.Leader(t, c)
	paused := c.Followers(leader)[0]
	start := time.Now().Add(-time.Minute).UnixMilli()
	up := leader.Client().At(client.Linearizable)
	defer up.Close()
	put := func(ms int64) {
		g, ctx := errgroup.WithContext(t.Context())
		for i := range series { // One log entry per series.
			g.Go(func() error {
				return up.Write(ctx, []prompb.TimeSeries{{
					Labels: client.Labels("__name__", "late", "i", fmt.Sprint(i)), Samples: []prompb.Sample{{Timestamp: start + ms, Value: 2}},
				}})
			})
		}
		require.NoError(t, g.Wait())
	}
	put(0)
	require.NoError(t, paused.Pause())
	for ms := range int64(10) {
		put(2000 + ms)
	}
	require.NoError(t, paused.Resume())

	follower := paused.Client()
	defer follower.Close()
	protocols := []string{"rw1", "rw2", "otlp"}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var g errgroup.Group
	for i := range series {
		g.Go(func() error {
			protocol, body := protocols[i%len(protocols)], ""
			// Retry the same request while the node is not ready or has no leader.
			err := local.Poll(ctx, func(ctx context.Context) (err error) {
				body, err = writers[protocol](ctx, follower, sample{fmt.Sprint(i), start + 1000}, sample{fmt.Sprint("new", i), start})
				return err
			})
			if err == nil && !strings.Contains(body, "1 out_of_order; written: 1") {
				err = fmt.Errorf("the response does not report the out-of-order sample: %q", body)
			}
			if err != nil {
				return fmt.Errorf("%s: %w", protocol, err)
			}
			return nil
		})
	}
	require.NoError(t, g.Wait())
	got, err := up.Query(t.Context(), `count({__name__="late", i=~"new.*"})`, start)
	require.NoError(t, err)
	require.Equal(t, fmt.Sprint(series), got.Series[0].Points[0].Value)
}
