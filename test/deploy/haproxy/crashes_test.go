// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package haproxy_test

import (
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestTwoCrashesFailNoQuery sends queries while HAProxy still takes both crashed nodes for ready.
// The last node holds the earlier queries, so it is the busiest one. The test does not run in
// parallel, because it depends on the order in which the checks fail.
func TestTwoCrashesFailNoQuery(t *testing.T) {
	c := harness.New(t)
	b := harness.StartBalancer(t, c.Nodes)
	cl := b.Client()
	defer cl.Close()
	for name, victims := range map[string]func(leader *local.Server) []*local.Server{
		"both followers": c.Followers,
		"leader and follower": func(leader *local.Server) []*local.Server {
			return []*local.Server{leader, c.Followers(leader)[0]}
		},
	} {
		t.Run(name, func(t *testing.T) {
			for _, n := range victims(harness.Leader(t, c)) {
				require.NoError(t, n.Kill())
			}
			var queries sync.WaitGroup
			for range 10 {
				queries.Go(func() {
					resp, err := cl.Get(t.Context(), "/api/v1/query", url.Values{"query": {"vector(1)"}})
					if assert.NoError(t, err) {
						assert.NoError(t, resp.Err())
					}
				})
				time.Sleep(10 * time.Millisecond)
			}
			queries.Wait()
		})
		harness.Start(t, c)
		for i := range c.Nodes {
			b.Await(t, i, "UP")
		}
	}
}
