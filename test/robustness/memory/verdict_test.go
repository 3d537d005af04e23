// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package memory_test

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// verdict returns an error if the node's outcome is not acceptable, given that of Prometheus.
func verdict(stock, node *outcome) error {
	switch {
	case node.crash != nil:
		return fmt.Errorf("the node crashed: %w", node.crash)
	case node.fault != nil:
		return node.fault
	case stock.served() && !node.served():
		return fmt.Errorf("the node rejected a load that Prometheus served: %w", node.reason)
	case !stock.served():
		return nil
	}
	for i, want := range stock.panels {
		if got := node.panels[i]; !slices.EqualFunc(want.Series, got.Series, equalSeries) {
			return fmt.Errorf("panel %d differs:\nPrometheus: %.1000s\nDeucalion: %.1000s", i, want, got)
		}
	}
	return nil
}

// equalSeries tolerates rounding errors, because the servers may add up series in different orders.
func equalSeries(a, b client.ResultSeries) bool {
	return a.Labels == b.Labels && slices.EqualFunc(a.Points, b.Points, func(p, q client.Point) bool {
		x, _ := strconv.ParseFloat(p.Value, 64)
		y, _ := strconv.ParseFloat(q.Value, 64)
		return p == q || p.T == q.T && math.Abs(x-y) < 1e-9*math.Abs(x)
	})
}

func TestVerdict(t *testing.T) {
	after := func(err error) *outcome {
		o := &outcome{}
		o.record(err)
		return o
	}
	showing := func(value string) *outcome {
		points := []client.Point{{T: "1", Value: value}}
		return &outcome{panels: []*client.Result{{Series: []client.ResultSeries{{Points: points}}}}}
	}
	var (
		served   = after(nil)
		rejected = after(errors.New("series limit reached"))
		failed   = after(errors.New("connection reset by peer"))
		crashed  = &outcome{crash: errors.New("signal: killed")}
	)
	require.NoError(t, verdict(served, served))
	require.NoError(t, verdict(crashed, served))
	require.NoError(t, verdict(crashed, rejected))
	require.NoError(t, verdict(showing("0.3"), showing("0.30000000000000004")))
	require.ErrorContains(t, verdict(served, rejected), "Prometheus served")
	require.ErrorContains(t, verdict(crashed, failed), "without a reason")
	require.ErrorContains(t, verdict(crashed, crashed), "crashed")
	require.ErrorContains(t, verdict(showing("0.3"), showing("0.31")), "differs")
}
