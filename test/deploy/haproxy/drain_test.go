// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package haproxy_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// A request survives the failed readiness checks of a node that is shutting down.
func TestBalancerDrainsStoppingNode(t *testing.T) {
	const enoughChecks = 30 // Several for each server of each backend.
	var stopping atomic.Bool
	var failedChecks atomic.Int32
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/-/ready" {
			stopping.Store(true)
			_ = local.Poll(r.Context(), func(context.Context) error { // Fails if HAProxy aborts.
				if failedChecks.Load() < enoughChecks {
					return errors.New("too few checks")
				}
				return nil
			})
		} else if stopping.Load() {
			failedChecks.Add(1)
			w.Header().Set("X-Prometheus-Stopping", "true")
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	t.Cleanup(node.Close)
	n := &local.Server{Addr: node.Listener.Addr().String()}
	c := harness.StartBalancer(t, []*local.Server{n, n, n}).Client()
	defer c.Close()
	resp, err := c.Post(t.Context(), "/api/v1/write", nil)
	require.NoError(t, err)
	require.NoError(t, resp.Err())
}
