// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package clients_test

import (
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// peakRSS returns the peak resident set size of the node's process, in MiB.
func peakRSS(t *testing.T, n *local.Server) int {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.PID()))
	require.NoError(t, err)
	found := regexp.MustCompile(`VmHWM:\s+(\d+) kB`).FindSubmatch(status)
	require.NotNil(t, found)
	kib, err := strconv.Atoi(string(found[1]))
	require.NoError(t, err)
	return kib >> 10
}

// TestDashboardOnASmallNode checks that all queries of a dashboard succeed within the memory limit,
// although running them all at once would need much more memory.
func TestDashboardOnASmallNode(t *testing.T) {
	const (
		series, samples, interval = 10_000, 120, 15 * time.Second
		// In MiB. The mapped binary does not count against GOMEMLIMIT.
		limit, program = 200, 80
	)
	cluster := harness.Prepare(t, local.ClusterOptions{Nodes: 1})
	n := cluster.Nodes[0]
	require.NoError(t, n.Start(fmt.Sprintf("GOMEMLIMIT=%dMiB", limit)))
	harness.WaitReady(t, n)
	c := n.Client()
	defer c.Close()
	end := time.Now()
	start := end.Add(-samples * interval)
	for first := 0; first < series; first += 1000 {
		var all []prompb.TimeSeries
		for i := range 1000 {
			s := prompb.TimeSeries{Labels: client.Labels("__name__", "requests_total", "instance", fmt.Sprint(i), "path", fmt.Sprint(first))}
			for k := range samples {
				s.Samples = append(s.Samples, prompb.Sample{Timestamp: start.Add(time.Duration(k) * interval).UnixMilli(), Value: float64(k)})
			}
			all = append(all, s)
		}
		require.NoError(t, c.Write(t.Context(), all))
	}
	var panels errgroup.Group
	for i := range 50 {
		panels.Go(func() error {
			resp, err := c.Get(t.Context(), "/api/v1/query_range", url.Values{
				"query": {fmt.Sprintf("sum by (path) (rate(requests_total[5m])) + %d", i)},
				"start": {fmt.Sprint(start.Unix())}, "end": {fmt.Sprint(end.Unix())}, "step": {"30"},
			})
			if err != nil {
				return err
			}
			return resp.Err()
		})
	}
	require.NoError(t, panels.Wait())
	require.Less(t, peakRSS(t, n), limit+program)
}
