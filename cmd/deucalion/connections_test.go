// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestStalledClientsDoNotBlockOthers(t *testing.T) {
	base := launch(t, t.TempDir()).ready(t)
	body := " HTTP/1.1\r\nHost: x\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: 100\r\n\r\nquery"
	for range 250 {
		for _, text := range []string{
			"", "GET / HTTP/1.1\r\nHost: x\r\n", "POST /api/v1/query" + body, "POST /api/v1/write" + body, "POST /api/v1/read" + body,
		} {
			conn, err := net.Dial("tcp", strings.TrimPrefix(base, "http://"))
			require.NoError(t, err)
			t.Cleanup(func() { conn.Close() })
			_, err = io.WriteString(conn, text)
			require.NoError(t, err)
		}
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 20 * time.Second}
	for _, path := range []string{"/-/healthy", "/-/ready", "/api/v1/query?query=1"} {
		res, err := client.Get(base + path)
		require.NoError(t, err, path)
		require.NoError(t, res.Body.Close())
		require.Equal(t, http.StatusOK, res.StatusCode, path)
	}
	write(t, base, "m", 1)
	res, err := client.Post(base+"/api/v1/read", "", strings.NewReader("nonsense"))
	require.NoError(t, err, "stalled clients must not use up the low concurrency limit of remote read")
	require.NoError(t, res.Body.Close())
	require.Equal(t, http.StatusBadRequest, res.StatusCode)
}
