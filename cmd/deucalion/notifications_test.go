// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/prometheus/util/notifications"
	"github.com/stretchr/testify/require"
)

// activeNotifications returns the messages that a node serves at /api/v1/notifications.
func activeNotifications(t *testing.T, base string) (texts []string) {
	t.Helper()
	code, text, err := get(base + "/api/v1/notifications")
	require.NoError(t, err)
	require.Equal(t, 200, code, text)
	var resp struct{ Data []notifications.Notification }
	require.NoError(t, json.Unmarshal([]byte(text), &resp))
	for _, n := range resp.Data {
		require.True(t, n.Active)
		texts = append(texts, n.Text)
	}
	return texts
}

// Both the notifications endpoint and its live stream report a failed reload until one succeeds.
// The stream also reports the shutdown.
func TestNotifications(t *testing.T) {
	file := filepath.Join(t.TempDir(), "c.yml")
	write := func(text string) { require.NoError(t, os.WriteFile(file, []byte(text), 0o600)) }
	write("global: {scrape_interval: 11s}")
	p := launch(t, t.TempDir(), "--config.file="+file, "--web.enable-lifecycle")
	base := p.ready(t)
	require.Eventually(t, func() bool { return len(activeNotifications(t, base)) == 0 }, 30*time.Second, 20*time.Millisecond, "the startup notification is removed")

	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, base+"/api/v1/notifications/live", nil)
	require.NoError(t, err)
	live, err := http.DefaultClient.Do(req)
	require.NoError(t, err)
	defer live.Body.Close()
	events := bufio.NewScanner(live.Body)
	next := func() (n notifications.Notification) {
		for events.Scan() {
			if data, ok := strings.CutPrefix(events.Text(), "data: "); ok {
				require.NoError(t, json.Unmarshal([]byte(data), &n))
				return n
			}
		}
		t.Fatalf("the stream has ended: %v", events.Err())
		return n
	}
	reload := func(want int) {
		res, err := http.Post(base+"/-/reload", "", nil)
		require.NoError(t, err)
		require.NoError(t, res.Body.Close())
		require.Equal(t, want, res.StatusCode)
	}
	write("global: {scrape_interval: nonsense}")
	reload(500)
	require.Equal(t, []string{notifications.ConfigurationUnsuccessful}, activeNotifications(t, base))
	n := next()
	require.Equal(t, notifications.ConfigurationUnsuccessful, n.Text)
	require.True(t, n.Active)

	write("global: {scrape_interval: 12s}")
	reload(200)
	require.Empty(t, activeNotifications(t, base))
	n = next()
	require.Equal(t, notifications.ConfigurationUnsuccessful, n.Text)
	require.False(t, n.Active)

	require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
	n = next()
	require.Equal(t, "Deucalion is shutting down and gracefully stopping all operations.", n.Text)
	require.True(t, n.Active)
}

// A node that is waiting for its peers shows the startup notification.
func TestStartupNotification(t *testing.T) {
	p := launch(t, t.TempDir(), "--cluster.bootstrap-expect=3", keyFlag(t), "--cluster.peer="+downAddress(t))
	base := "http://" + awaitListening(t, p)
	require.Eventually(t, func() bool {
		code, _, err := get(base + "/-/healthy")
		return err == nil && code == 200
	}, 60*time.Second, 20*time.Millisecond, "%s", p.log)
	require.Equal(t, []string{"Deucalion is starting and catching up with the cluster."}, activeNotifications(t, base))
}

// Passwords in URLs and headers are sent to their endpoints, but appear in no API response or log.
func TestConfigSecretsAreRedacted(t *testing.T) {
	target := downAddress(t)
	var requested sync.Map // paths that were requested with the secrets
	others := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "me" || password != "s3cret" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		if r.URL.Path == "/sd" {
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `[{"targets": [%q]}]`, target)
		} else if r.Header.Get("X-Token") != "s3cret" {
			return
		} else if r.URL.Path == "/read" {
			w.WriteHeader(http.StatusTeapot) // This causes an error that includes the URL.
		}
		requested.Store(r.URL.Path, true)
	}))
	defer others.Close()
	login := strings.Replace(others.URL, "://", "://me:s3cret@", 1)
	file := filepath.Join(t.TempDir(), "c.yml")
	text := fmt.Sprintf(`
remote_write: [{url: '%[1]s/write', headers: {X-Token: s3cret}}]
remote_read: [{url: '%[1]s/read', headers: {X-Token: s3cret}, read_recent: true}]
scrape_configs: [{job_name: j, http_sd_configs: [{url: '%[1]s/sd'}]}]
`, login)
	require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
	p := launch(t, t.TempDir(), "--config.file="+file, "--web.enable-lifecycle", "--log.level=debug")
	base := p.ready(t)
	write(t, base, "m", 1)
	shown := map[string]string{}
	look := func() {
		for _, path := range []string{
			"/api/v1/query?query=m", "/api/v1/targets", "/api/v1/status/config", "/api/v1/scrape_pools/config?scrapePool=j",
			"/api/v1/notifications", "/api/v1/status/flags", "/metrics",
		} {
			_, resp, err := get(base + path)
			require.NoError(t, err)
			shown[path] = resp
		}
	}
	require.Eventually(t, func() bool {
		look()
		_, written := requested.Load("/write")
		_, read := requested.Load("/read")
		return written && read && strings.Contains(shown["/api/v1/targets"], target+"/metrics")
	}, 60*time.Second, 100*time.Millisecond, "%s", p.log)
	require.Contains(t, shown["/api/v1/query?query=m"], others.URL+"/read")

	for _, bad := range []string{"remote_write: [{url: 'http://me:s3c/ret@x/'}]", "scrape_configs: [{job_name: j, http_sd_configs: [{url: 'http://me:s3cret@x x/'}]}]"} {
		require.NoError(t, os.WriteFile(file, []byte(bad), 0o600))
		res, err := http.Post(base+"/-/reload", "", nil)
		require.NoError(t, err)
		defer res.Body.Close()
		require.Equal(t, http.StatusInternalServerError, res.StatusCode)
		resp, err := io.ReadAll(res.Body)
		require.NoError(t, err)
		shown["reload "+bad] = strings.ReplaceAll(string(resp), bad, "")
	}
	look()
	shown["log"] = p.log.String()
	for where, text := range shown {
		for line := range strings.Lines(text) {
			require.NotRegexp(t, "s3c|ret@", line, where)
		}
	}
}
