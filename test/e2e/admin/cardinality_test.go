// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package admin_test

import (
	"context"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/test/e2e/admin/fill"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// Each node must count all series of the cluster once, whether they are in a block, in memory or in
// both.
func TestCardinality(t *testing.T) {
	t.Parallel()
	c := harness.New(t)
	_, cl := follower(t, c)
	start := time.Now().Add(-10 * time.Minute).UnixMilli()
	write := func(job string, series int) {
		start += 60_000
		rows := fill.Grid{Job: job, Series: series, Start: start, Step: 1000, Count: 5}.Make(1)
		harness.Await(t, time.Minute, "a write", func(ctx context.Context) error { return cl.Write(ctx, rows) })
	}
	check := func(nodes []*local.Server) {
		t.Helper()
		for _, node := range harness.Clients(t, nodes) {
			var s querier.CardinalityStatus
			harness.Await(t, time.Minute, "the TSDB status", func(ctx context.Context) error {
				return node.At(client.Linearizable).Data(ctx, "/api/v1/status/tsdb", url.Values{"focusLabel": {"job"}}, &s)
			})
			got := map[string]int{}
			for _, job := range s.SeriesCountByFocusLabelValue {
				got[job.Name] = job.Value
			}
			require.Equal(t, map[string]int{"flushed": 3, "both": 20}, got)
		}
	}
	write("flushed", 3)
	write("deleted", 5)
	write("both", 10)
	_, err := cl.Snapshot(t.Context())
	require.NoError(t, err)
	write("both", 20)
	require.NoError(t, cl.Delete(t.Context(), url.Values{"match[]": {`{job="deleted"}`}}))
	check(c.Nodes)

	require.NoError(t, c.Nodes[0].Kill())
	check(c.Nodes[1:])
	require.NoError(t, c.Nodes[0].Start())
	check(c.Nodes)
}
