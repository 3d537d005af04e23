// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestUnixSocket(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	require.NoError(t, err)
	exporter := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "healthy 1") })
	onSocket, onTCP := &httptest.Server{Listener: l, Config: &http.Server{Handler: exporter}}, httptest.NewServer(http.NotFoundHandler())
	onSocket.Start()
	t.Cleanup(onSocket.Close)
	t.Cleanup(onTCP.Close)
	n := startSingleNode(t, fmt.Sprintf(`
global: {scrape_interval: 1s}
scrape_configs:
- {job_name: tcp, static_configs: [{targets: ['%[1]s']}]}
- {job_name: socket, static_configs: [{targets: ['%[1]s'], labels: {__unix_socket__: '%[2]s'}}]}
`, onTCP.Listener.Addr(), path))
	n.awaitHealth(t, 2, func(job string) bool { return job == "socket" })
}
