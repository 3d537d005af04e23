// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// definedSeries returns a request whose labels are large enough to be defined before their samples,
// which span three hours.
func definedSeries(metric string, from int64) (request []prompb.TimeSeries) {
	for i := range 300 {
		request = append(request, prompb.TimeSeries{
			Labels:  client.Labels("__name__", metric, "i", strconv.Itoa(i), "padding", strings.Repeat("x", 2000)),
			Samples: []prompb.Sample{{Timestamp: from, Value: float64(i)}, {Timestamp: from + 3*hour, Value: 1}},
		})
	}
	return request
}

// The requests of the recordings, before and after their snapshot.
var (
	definedInSnapshot = definedSeries("in_snapshot", base)
	definedInLog      = definedSeries("in_log", base+3*hour)
)

func TestRecordedDefinitions(t *testing.T) {
	var all prompb.QueryResult
	for _, s := range slices.Concat(definedInSnapshot, definedInLog) {
		all.Timeseries = append(all.Timeseries, &s)
	}
	want, err := client.Collect(&prompb.ReadResponse{Results: []*prompb.QueryResult{&all}})
	require.NoError(t, err)
	forEachRecording(t, "definitions", func(t *testing.T, release string) {
		s := prepareNode(t)
		unpack(t, release, s.Dir)
		start(t, s)
		require.Empty(t, client.Diff(want, readAll(t, s), 10))
	})
}
