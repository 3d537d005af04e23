// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	features    = "--enable-feature=st-storage,use-start-timestamps,promql-experimental-functions"
	waitTimeout = time.Minute

	newReader = "Prometheus/3.16.0"
	oldReader = "Prometheus/2.45.0"
)

// legacyEncodings are the chunk encodings that all versions of Prometheus and Thanos support.
var legacyEncodings = []chunkenc.Encoding{chunkenc.EncXOR, chunkenc.EncHistogram, chunkenc.EncFloatHistogram}

// read returns all data of a server, and its chunk encodings, by remote read with reader as the
// user agent.
func read(t *testing.T, s *local.Server, reader string) (client.Data, []chunkenc.Encoding) {
	t.Helper()
	c := s.Client()
	defer c.Close()
	data, encodings, err := c.ReadChunks(t.Context(), reader, 0, math.MaxInt64/1_000_000,
		&prompb.LabelMatcher{Type: prompb.LabelMatcher_RE, Name: "__name__", Value: ".+"})
	require.NoError(t, err)
	return data, encodings
}

// requireData checks that s has exactly the data want.
func requireData(t *testing.T, want client.Data, s *local.Server) {
	t.Helper()
	got, _ := read(t, s, newReader)
	require.Empty(t, client.Diff(want, got, 5), s.Name)
}

// starts returns the start timestamps of each series in time order, without consecutive duplicates.
func starts(data client.Data) map[string]string {
	out := map[string]string{}
	for key, samples := range data {
		var all strings.Builder
		last := int64(-1)
		for _, x := range samples {
			if x.ST != last {
				fmt.Fprint(&all, x.ST, " ")
				last = x.ST
			}
		}
		out[key] = all.String()
	}
	return out
}

// awaitLevel waits until the cluster uses the latest log format level.
func awaitLevel(t *testing.T, nodes []*local.Server) {
	t.Helper()
	for _, n := range nodes {
		c := n.Client()
		defer c.Close()
		harness.Await(t, waitTimeout, "the latest log format level", func(ctx context.Context) error {
			var status struct {
				Level uint32 `json:"level"`
			}
			err := c.Data(ctx, "/api/v1/cluster", nil, &status)
			if err == nil && status.Level != entry.Level {
				err = fmt.Errorf("%w: %d", errDiffers, status.Level)
			}
			return err
		})
	}
}

// followerOf returns a follower.
func followerOf(t *testing.T, c *local.Cluster) *local.Server {
	t.Helper()
	if n := c.Nodes[0]; n != harness.Leader(t, c) {
		return n
	}
	return c.Nodes[1]
}
