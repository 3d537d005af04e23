// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/transport"
)

func TestAskPeer(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		_, err := nodes[0].RPC.AskPeer(ctx, "n1", http.MethodGet, "/x", nil, nil)
		require.ErrorIs(t, err, transport.ErrNoHandler)
		nodes[1].RPC.HandlePeers("/api/", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(http.StatusTeapot)
			body, _ := io.ReadAll(r.Body)
			fmt.Fprintf(w, "%s %s %s %s", r.Method, r.URL, r.Header.Get("X-Test"), body)
		}))
		for _, from := range nodes {
			resp, err := from.RPC.AskPeer(ctx, "n1", http.MethodPost, "/api/v1/targets?state=active", http.Header{"X-Test": {"a"}}, strings.NewReader("b"))
			require.NoError(t, err)
			text, err := io.ReadAll(resp.Body)
			require.NoError(t, resp.Body.Close())
			require.NoError(t, err)
			require.Equal(t, http.StatusTeapot, resp.StatusCode)
			require.Equal(t, "POST /api/v1/targets?state=active a b", string(text))
		}
		_, err = nodes[0].RPC.AskPeer(ctx, "nobody", http.MethodGet, "/", nil, nil)
		require.Error(t, err)
	})
}
