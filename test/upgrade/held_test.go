// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"strings"
	"testing"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// heldHistogram is a classic histogram that the replicas a and b scrape every minute, 35 seconds
// apart. Replica a is elected, and dies in the middle of its fourth scrape. The node then holds that
// part and b's fourth scrape, until b takes over.
type heldHistogram struct {
	name string
	from int64 // Minute of the first scrape, after base.
}

// heldInLog is still held at the end of the fixture's log.
var heldInLog = heldHistogram{"held_in_log", 236}

func (h heldHistogram) timestamp(replica string, scrape int64) int64 {
	return base + (h.from+scrape)*60_000 + int64(replica[0]-'a')*35_000
}

func (h heldHistogram) scrape(replica string, scrape int64) (all []prompb.TimeSeries) {
	at := h.timestamp(replica, scrape)
	for _, ls := range [][]string{{"_bucket", "le", "0.1"}, {"_bucket", "le", "+Inf"}, {"_sum"}, {"_count"}} {
		all = append(all, prompb.TimeSeries{
			Labels:  client.Labels(append([]string{"__name__", h.name + ls[0]}, append(ls[1:], "prometheus_replica", replica)...)...),
			Samples: []prompb.Sample{{Timestamp: at, Value: float64(at - base)}},
		})
	}
	return all
}

// requireStored checks that each series has a's three complete scrapes, followed by the given
// scrapes of b.
func (h heldHistogram) requireStored(t *testing.T, s *local.Server, fromB ...int64) {
	t.Helper()
	want := []int64{h.timestamp("a", 0), h.timestamp("a", 1), h.timestamp("a", 2)}
	for _, i := range fromB {
		want = append(want, h.timestamp("b", i))
	}
	series := 0
	for key, samples := range readAll(t, s) {
		if !strings.Contains(key, h.name) {
			continue
		}
		var got []int64
		for _, x := range samples {
			got = append(got, x.T)
		}
		require.Equal(t, want, got, key)
		series++
	}
	require.Equal(t, 4, series)
}
