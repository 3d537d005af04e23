// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package balancers_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// A site's own nginx in front of the load balancer buffers progress reports unless it gets the header.
func TestNextProxyIsToldNotToBuffer(t *testing.T) {
	serve := func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("X-Accel-Buffering", "no") }
	throughAll(t, serve, func(t *testing.T, _ *fakeNodes, cl *client.Client) {
		resp, err := cl.Do(t.Context(), http.MethodPost, "/api/v1/admin/tsdb/clean_tombstones", nil, nil)
		require.NoError(t, err)
		require.Equal(t, "no", resp.Header.Get("X-Accel-Buffering"))
	})
}
