// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"reflect"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/usersnapshot"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const removalsRelease = "testdata/v0.6-level17/removals"

// TestRemovals starts three nodes, of which the last was removed from the cluster while it was down.
// The second one has a user snapshot that was removed on the first.
func TestRemovals(t *testing.T) {
	t.Parallel()
	var want []usersnapshot.Info
	readJSON(t, removalsRelease, &want)
	c := harness.Prepare(t, local.ClusterOptions{})
	unpackCluster(t, removalsRelease, c)
	for _, n := range c.Nodes {
		require.NoError(t, n.Start())
	}
	harness.WaitReady(t, c.Nodes[0])
	awaitUserSnapshots(t, c.Nodes[0], want)
	samples := client.Data{`{__name__="sample"}`: {{T: base, Bits: math.Float64bits(1)}}}
	for _, n := range c.Nodes[:2] {
		harness.WaitReady(t, n)
		requireHeldLevel(t, n)
		require.Empty(t, client.Diff(samples, harness.ReadAll(t, n), 10), n.Name)
	}

	removed := harness.Clients(t, c.Nodes)[2]
	harness.Await(t, deadline, "the removed node to be refused", func(ctx context.Context) error {
		resp, err := removed.Do(ctx, http.MethodGet, "/-/ready", nil, nil)
		if err == nil && !strings.Contains(string(resp.Body), "was removed from the cluster") {
			err = fmt.Errorf("%w: %s", errNotYet, resp.Body)
		}
		return err
	})
}

func awaitUserSnapshots(t *testing.T, n *local.Server, want []usersnapshot.Info) {
	t.Helper()
	cl := harness.Clients(t, []*local.Server{n})[0]
	harness.Await(t, deadline, "the list of user snapshots", func(ctx context.Context) error {
		var got []usersnapshot.Info
		err := cl.Data(ctx, "/api/v1/admin/tsdb/snapshots", nil, &got)
		if err == nil && !reflect.DeepEqual(want, got) {
			err = fmt.Errorf("%w: %v", errNotYet, got)
		}
		return err
	})
}
