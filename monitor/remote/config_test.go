// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"
	"github.com/stretchr/testify/require"
)

func TestSecretQueryIsSentButNotShown(t *testing.T) {
	queries := make(chan string, 2)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		queries <- r.URL.RawQuery
		if r.URL.Path == "/w" {
			http.Redirect(w, r, "/moved", http.StatusTemporaryRedirect)
		}
	}))
	defer server.Close()
	url := server.URL + "/w?db=d&p="
	file, err := config.Load("remote_write: [{url: '"+url+"a'}, {url: '"+url+"b'}]", slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	endpoints, err := newEndpoints(file)
	require.NoError(t, err)
	require.NotEqual(t, endpoints[0].name, endpoints[1].name, "the name keeps the metrics apart")
	s := &Shipper{opts: ShipperOptions{Logger: slog.New(slog.DiscardHandler)}, metrics: newShipMetrics(prometheus.NewRegistry(), nil), dir: t.TempDir()}
	for i, secret := range []string{"a", "b"} {
		require.Equal(t, "url:"+url+secret+"#0", endpoints[i].key, "positions are stored under this key")
		client := endpoints[i].client.Load()
		require.Equal(t, url+"xxxxx", client.Endpoint())
		_, err := client.Store(t.Context(), nil, 0)
		require.NoError(t, err)
		require.Equal(t, "db=d&p="+secret, <-queries)
		require.Empty(t, <-queries, "a redirect does not get the secret")

		q, err := s.openQueue(endpoints[i], client)
		require.NoError(t, err)
		metrics, err := q.registry.Gather()
		require.NoError(t, errors.Join(err, q.storage.Close()))
		require.Contains(t, fmt.Sprint(metrics), url+"xxxxx")
		require.NotContains(t, fmt.Sprint(metrics), url+secret)
	}
}
