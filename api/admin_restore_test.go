// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

func TestRestoreMetadataWithoutTheReceiver(t *testing.T) {
	series := prompb.TimeSeries{
		Labels:    []prompb.Label{{Name: "__name__", Value: "m"}},
		Exemplars: []prompb.Exemplar{{Labels: []prompb.Label{{Name: "trace_id", Value: "abc"}}, Timestamp: time.Now().UnixMilli()}},
	}
	post := func(i *instance) response {
		body, err := (&prompb.WriteRequest{
			Timeseries: []prompb.TimeSeries{series},
			Metadata:   []prompb.MetricMetadata{{MetricFamilyName: "m", Help: "restored help"}},
		}).Marshal()
		require.NoError(t, err)
		return i.do("POST", "/api/v1/admin/tsdb/restore_metadata", string(snappy.Encode(nil, body)))
	}
	i := newInstance(t, func(c *api.Config) {
		c.Admin.Enable, c.Write.EnableRemoteWrite = true, false
		c.Write.Accept = remoteapi.MessageTypes{remoteapi.WriteV2MessageType}
	})
	// Restored series are only in blocks, so their exemplars arrive without a live series.
	_, err := i.Propose(t.Context(), entry.EncodeSettings(entry.Settings{MaxExemplars: 100, MinVersion: entry.Level}))
	require.NoError(t, err)
	require.Equal(t, 204, post(i).code)
	require.Contains(t, i.get("/api/v1/metadata").text, "restored help")
	require.Contains(t, i.get("/api/v1/query_exemplars?query=m").text, "abc")

	withoutAdmin := newInstance(t, func(c *api.Config) { c.Admin.Enable = false })
	require.Contains(t, post(withoutAdmin).text, "admin APIs disabled")

	series.Samples = []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}}
	require.Equal(t, 400, post(i).code)
	require.Empty(t, i.series(t, "m"))
}

func TestPartitionsCanBeOmitted(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.Admin.Enable = true })
	i.write(t, "m", 1)
	const path = "/api/v1/admin/tsdb/partitions"
	require.Contains(t, i.get(path).text, `"partitions":[{`)
	brief := i.get(path + "?partitions=false&start=0&end=1").text
	require.Contains(t, brief, `"partitions":[]`)
	require.Contains(t, brief, `"retention":{`)
	require.Equal(t, 400, i.get(path+"?start=x").code)
}

func TestReadinessCheckNamesTheCluster(t *testing.T) {
	require.Equal(t, "c1", newInstance(t, nil).get("/-/ready").header.Get("X-Deucalion-Cluster"))
}
