// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package haproxy_test

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestBalancerRoutePrefix checks that HAProxy finds both ready nodes and islands under a path.
func TestBalancerRoutePrefix(t *testing.T) {
	t.Parallel()
	c := harness.Prepare(t, local.ClusterOptions{Flags: []string{"--web.external-url=https://example.com/prom", "--cluster.island-after=5s"}})
	// HAProxy starts first, so that it has marked the nodes as down. It assumes at first that they
	// are up.
	b := harness.LaunchBalancer(t, filepath.Join(dir, "haproxy.cfg"), c.Nodes, "DEUCALION_PREFIX=/prom")
	for i, n := range c.Nodes {
		b.Await(t, i, "DOWN")
		require.NoError(t, n.Start())
	}
	for i := range c.Nodes {
		b.Await(t, i, "UP")
	}
	cl := b.Client()
	defer cl.Close()
	awaitQuery := func(want string) {
		harness.Await(t, time.Minute, "a response with "+want, func(ctx context.Context) error {
			r, err := cl.Do(ctx, http.MethodGet, "/prom/api/v1/query?query=up", nil, nil)
			if err == nil && (r.Status != http.StatusOK || !strings.Contains(string(r.Body), want)) {
				err = fmt.Errorf("%d %s", r.Status, r.Body)
			}
			return err
		})
	}
	awaitQuery("success")
	for _, n := range c.Nodes[1:] {
		require.NoError(t, n.Kill())
	}
	awaitQuery("island mode")
}
