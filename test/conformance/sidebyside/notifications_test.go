// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// TestNotificationsSideBySide checks that both servers report a failed reload and the following
// successful one identically, in the notification list and in the live stream.
func TestNotificationsSideBySide(t *testing.T) {
	t.Parallel()
	rules := t.TempDir()
	bad := filepath.Join(rules, "bad.yml")
	stock, node := startSurface(t, fmt.Sprintf("rule_files: [%q]", filepath.Join(rules, "*.yml")))
	var lists, streams []string
	for _, c := range []*client.Client{stock, node} {
		list := func() (found []notification) {
			require.NoError(t, c.Data(t.Context(), "/api/v1/notifications", nil, &found))
			return found
		}
		require.Eventually(t, func() bool { return len(list()) == 0 }, time.Minute, 20*time.Millisecond, "startup notifications must clear")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.URL+"/api/v1/notifications/live", nil)
		require.NoError(t, err)
		live, err := c.HTTP.Do(req)
		require.NoError(t, err)
		defer live.Body.Close()
		lines := bufio.NewScanner(live.Body)
		seen := fmt.Sprintln(live.StatusCode, live.Header.Get("Content-Type"), live.Header.Get("Cache-Control"))
		next := func() {
			for range 2 { // Read the event and the empty line after it.
				require.True(t, lines.Scan(), "stream closed: %v", lines.Err())
				seen += anyDate.ReplaceAllString(lines.Text(), "DATE") + "\n"
			}
		}
		require.NoError(t, os.WriteFile(bad, []byte("nonsense"), 0o600))
		require.Equal(t, 500, doRequest(t, c, http.MethodPost, "/-/reload", "").Status)
		next()
		lists = append(lists, anyDate.ReplaceAllString(string(doRequest(t, c, http.MethodGet, "/api/v1/notifications", "").Body), "DATE"))
		require.NoError(t, os.Remove(bad))
		require.Equal(t, 200, doRequest(t, c, http.MethodPost, "/-/reload", "").Status)
		next()
		require.Empty(t, list())
		streams = append(streams, seen)
	}
	require.Equal(t, lists[0], lists[1])
	require.Equal(t, streams[0], streams[1])
}

type notification struct{ Text string }

var anyDate = regexp.MustCompile(`\d{4}-\d\d-\d\dT[^"]+`)
