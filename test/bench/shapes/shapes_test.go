// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shapes

import (
	"bytes"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// A duplicate would make a shape smaller than its title says.
func TestSeriesAreDistinct(t *testing.T) {
	for _, s := range All(0.0123) {
		seen := map[string]bool{}
		for line := range bytes.Lines(newExporter(s).render()) {
			seen[string(bytes.Fields(line)[0])] = true
		}
		require.Len(t, seen, s.series, s.Name)
	}
}

func TestReceiverCountsSamplesByTimestamp(t *testing.T) {
	series := prompb.TimeSeries{
		Labels:  client.Labels("__name__", "up"),
		Samples: []prompb.Sample{{Timestamp: 999}, {Timestamp: 1000, Value: 1}, {Timestamp: 2999}, {Timestamp: 3000}},
	}
	body, err := client.EncodeRequest(&prompb.WriteRequest{
		Timeseries: []prompb.TimeSeries{series, series}, Metadata: []prompb.MetricMetadata{{MetricFamilyName: "up"}},
	})
	require.NoError(t, err)
	var r Receiver
	require.NoError(t, r.receive(bytes.NewReader(body)))
	require.Error(t, r.receive(bytes.NewReader(body[:len(body)-1])))
	require.Equal(t, 4, r.Samples(time.Unix(1, 0), time.Unix(3, 0)))
}
