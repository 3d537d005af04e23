// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func TestHealthcheckFindsReadinessEndpoint(t *testing.T) {
	mux := http.NewServeMux()
	mux.HandleFunc("/-/ready", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("/p/-/ready", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "no leader", http.StatusServiceUnavailable)
	})
	mux.Handle("/p/{$}", http.RedirectHandler("/p/query", http.StatusFound))
	s := httptest.NewServer(mux)
	defer s.Close()
	for path, ready := range map[string]bool{"": true, "/": true, "/-/ready/": true, "/p": false, "/p/": false} {
		_, stderr, code := runCLI(t, "healthcheck", "--url="+s.Listener.Addr().String()+path)
		require.Equal(t, ready, code == cli.ExitOK, "%s: %s", path, stderr)
		require.Equal(t, !ready, strings.Contains(stderr, "no leader"), "%s: %s", path, stderr)
	}
}

func TestEnvironmentVariables(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, _, _ := r.BasicAuth()
		http.Error(w, "<"+user+" at "+strings.Split(r.URL.Path, "/")[1]+">", http.StatusTeapot)
	}))
	defer s.Close()
	host := s.Listener.Addr().String()
	login := func(user string) string {
		file := filepath.Join(t.TempDir(), "http.yml")
		require.NoError(t, os.WriteFile(file, []byte("basic_auth: {username: "+user+"}"), 0o600))
		return file
	}
	file := login("env")
	t.Setenv(urlVariable, host+"/env")
	t.Setenv(configFileVariable, file)
	for want, args := range map[string][]string{
		"<env at env>":  {"peers"},
		"<env at flag>": {"peers", "--url=" + host + "/flag"},
		"<me at flag>":  {"peers", "--url=me:x@" + host + "/flag"},
		"<flag at env>": {"peers", "--http.config.file=" + login("flag")},
		"< at env>":     {"peers", "--http.config.file="},
		"< at flag>":    {"healthcheck", "--timeout=1m", "--url=" + host + "/flag"},
	} {
		_, stderr, _ := runCLI(t, args...)
		require.Contains(t, stderr, want)
		require.NotContains(t, stderr, "warning")
	}

	other := httptest.NewServer(s.Config.Handler)
	defer other.Close()
	_, stderr, _ := runCLI(t, "peers", "--url="+other.URL)
	require.Contains(t, stderr, "not sending the credentials from "+configFileVariable+" to "+other.URL+",")
	require.NotContains(t, stderr, "<env at api>")
	_, stderr, _ = runCLI(t, "peers", "--url="+other.URL, "--http.config.file="+file)
	require.Contains(t, stderr, "<env at api>")

	health := healthcheckCommand(nil, nil)
	require.NoError(t, cli.ParseArgs(health.App, nil))
	require.NoError(t, health.Node.Parse(io.Discard))
	require.Equal(t, "localhost:9090", health.Node.(*nodeFlags).options.URL.Host)

	for _, name := range []string{configFileVariable, urlVariable} {
		t.Setenv(name, "me:hunter#2@"+host)
		_, stderr, code := runCLI(t, "peers")
		require.NotZero(t, code)
		require.Contains(t, stderr, name)
		require.NotContains(t, stderr, "hunter")
	}
}
