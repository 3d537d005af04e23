// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// TestLongRequestSideBySide sends a backlog of three hours in one request.
func TestLongRequestSideBySide(t *testing.T) {
	t.Parallel()
	const meters, steps, step = 10, 36, 5 * 60_000
	stock, node := startSurface(t, "")
	now := time.Now().UnixMilli()
	readings := func(from, to int) (request []prompb.TimeSeries) {
		for k := from; k < to; k++ {
			for i := range meters {
				request = append(request, prompb.TimeSeries{
					Labels:  client.Labels("__name__", "meter_kwh", "meter", strconv.Itoa(i)),
					Samples: []prompb.Sample{{Timestamp: now - int64(steps-k)*step, Value: float64(k)}},
				})
			}
		}
		return request
	}
	for _, c := range []*client.Client{stock, node} {
		require.NoError(t, c.Write(t.Context(), readings(0, 1)))
		require.NoError(t, c.Write(t.Context(), readings(1, steps)))
		require.NoError(t, c.Expect(t.Context(), "sum(count_over_time(meter_kwh[4h]))", meters*steps))
	}
}

// TestWholeRequestsSideBySide queries while a sender delivers large requests, each of which has new
// series. All values of a request are equal, so the highest and the lowest must be equal too.
func TestWholeRequestsSideBySide(t *testing.T) {
	t.Parallel()
	const requests, knownSeries, newSeries = 10, 20_000, 3000
	// The query reads only every thousandth series, so that it runs many times during a request.
	const probeEvery = 1000
	stock, node := startSurface(t, "")
	start := time.Now().Add(-time.Minute).UnixMilli()
	var bodies [][]byte
	for k := range requests {
		var series []prompb.TimeSeries
		for i := range knownSeries + k*newSeries {
			series = append(series, prompb.TimeSeries{
				Labels:  client.Labels("__name__", fmt.Sprint("m", i%probeEvery), "pod", strconv.Itoa(i)),
				Samples: []prompb.Sample{{Timestamp: start + int64(k), Value: float64(k)}},
			})
		}
		body, err := client.Encode(series)
		require.NoError(t, err)
		bodies = append(bodies, body)
	}
	torn := fmt.Sprintf("max(m0) - min(m0) + abs(count(m0) - %d - %d * max(m0))", knownSeries/probeEvery, newSeries/probeEvery)
	for _, c := range []*client.Client{stock, node} {
		write := func(body []byte) error {
			response, err := c.WriteBody(t.Context(), body)
			if err != nil {
				return err
			}
			return response.Err()
		}
		require.NoError(t, write(bodies[0]))
		sending, done := context.WithCancel(t.Context())
		var g errgroup.Group
		g.Go(func() (err error) {
			defer done()
			for k := 1; k < requests && err == nil; k++ {
				err = write(bodies[k])
			}
			return err
		})
		g.Go(func() (err error) {
			for sending.Err() == nil && err == nil {
				err = c.Expect(t.Context(), torn, 0)
			}
			return err
		})
		require.NoError(t, g.Wait())
	}
}
