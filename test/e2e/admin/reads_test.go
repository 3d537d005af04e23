// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package admin_test

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/deucaliondb/deucalion/api/storepb"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// reader returns the text of a response that should name the series of the metric "written".
type reader func(t *testing.T, n *local.Server, cl *client.Client) string

func httpReader(uri string) reader {
	return func(t *testing.T, _ *local.Server, cl *client.Client) string {
		resp, err := cl.Get(t.Context(), uri, nil)
		require.NoError(t, err)
		return string(resp.Body)
	}
}

func remoteReader(t *testing.T, _ *local.Server, cl *client.Client) string {
	data, err := cl.ReadAll(t.Context())
	require.NoError(t, err)
	return fmt.Sprint(data.Keys())
}

func storeReader(t *testing.T, n *local.Server, _ *client.Client) string {
	conn, err := grpc.NewClient(n.Addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	defer conn.Close()
	resp, err := storepb.NewStoreClient(conn).LabelValues(t.Context(), &storepb.LabelValuesRequest{Label: "id", End: math.MaxInt64})
	require.NoError(t, err)
	return fmt.Sprint(resp.GetValues())
}

// With default flags, a read on any node sees the write that any node has just acknowledged.
func TestReadSeesLastWrite(t *testing.T) {
	t.Parallel()
	c := harness.New(t)
	clients := harness.Clients(t, c.Nodes)
	now := time.Now().UnixMilli()
	at := client.Seconds(now)
	for name, read := range map[string]reader{
		"query":       httpReader("/api/v1/query?query=written"),
		"query_range": httpReader("/api/v1/query_range?query=written&step=1&start=" + at + "&end=" + at),
		"series":      httpReader("/api/v1/series?match[]=written"),
		"labels":      httpReader("/api/v1/label/id/values"),
		"federation":  httpReader("/federate?match[]=written"),
		"remote_read": remoteReader,
		"store_api":   storeReader,
	} {
		for w, writer := range clients {
			for r, n := range c.Nodes {
				id := fmt.Sprintf("%s-from-%d-to-%d", name, w, r)
				require.NoError(t, writer.Write(t.Context(), []prompb.TimeSeries{{
					Labels:  client.Labels("__name__", "written", "id", id),
					Samples: []prompb.Sample{{Timestamp: now, Value: 1}},
				}}))
				require.Contains(t, read(t, n, clients[r]), id)
			}
		}
	}
}
