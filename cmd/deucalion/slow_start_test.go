// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"crypto/tls"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"
)

// A node that is still reading its data directory is healthy, and tells its users what it is doing.
func TestSlowStartAnswers(t *testing.T) {
	config, data := t.TempDir(), t.TempDir()
	trust := &tls.Config{RootCAs: makeCertificate(t, config)}
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	require.NoError(t, err)
	file := webFile(t, config, "tls_server_config: {cert_file: cert.pem, key_file: key.pem}\nbasic_auth_users: {me: '"+string(hash)+"'}")
	slowFile := filepath.Join(data, "verify-all")
	require.NoError(t, syscall.Mkfifo(slowFile, 0o600))
	p := launch(t, data, "--web.config.file="+file, "--web.external-url=https://example.com/p", "--web.public-health-checks")
	address := awaitAddress(t, p, "")
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: trust}, Timeout: 30 * time.Second}
	defer client.CloseIdleConnections()
	request := func(user, path string) string {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+user+address+path, nil)
		require.NoError(t, err)
		res, err := client.Do(req)
		require.NoError(t, err)
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		require.NoError(t, err)
		return res.Status[:4] + string(body)
	}

	const starting = "503 Deucalion Server is starting. Opening the data directory.\n"
	require.Equal(t, "200 Deucalion Server is Healthy.\n", request("", "/p/-/healthy"))
	require.Equal(t, starting, request("", "/p/-/ready"))
	require.Equal(t, starting, request("me:secret@", "/p/api/v1/cluster"))
	require.Equal(t, "401 Unauthorized\n", request("", "/p/api/v1/cluster"))
	require.Equal(t, "404 Not Found\n", request("me:secret@", "/-/healthy"))
	_, stderr, _ := runCLI(t, "healthcheck", "--insecure", "--timeout=30s", "--url=https://"+address+"/p/-/ready")
	require.Contains(t, stderr, "is starting. Opening the data directory")

	require.NoError(t, os.WriteFile(slowFile, nil, 0o600))
	require.Eventually(t, func() bool { return request("", "/p/-/ready")[:3] == "200" }, time.Minute, 20*time.Millisecond, "%s", p.log)
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
	require.Zero(t, p.exitCode(t), "%s", p.log)
}
