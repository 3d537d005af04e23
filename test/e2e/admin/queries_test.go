// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package admin_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// withHangingSource returns the flag for a configuration with one rule, in which queries for
// {source="hanging"} run until they are canceled.
func withHangingSource(t *testing.T) string {
	source := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		<-r.Context().Done()
	}))
	t.Cleanup(source.Close)
	dir := t.TempDir()
	for name, text := range map[string]string{
		"rules.yml":  "groups: [{name: g, interval: 1s, rules: [{record: one, expr: vector(1)}]}]",
		"config.yml": "rule_files: [rules.yml]\nremote_read: [{url: " + source.URL + ", read_recent: true, remote_timeout: 5m, required_matchers: {source: hanging}}]",
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	return "--config.file=" + filepath.Join(dir, "config.yml")
}

// awaitQueries runs "deucalion queries" until its output contains want, and returns that output.
func awaitQueries(t *testing.T, n *local.Server, want, args string) (output string) {
	t.Helper()
	harness.Await(t, time.Minute, want, func(ctx context.Context) error {
		out, err := exec.CommandContext(ctx, os.Getenv("DEUCALION_BIN"), strings.Fields("queries "+args+" --url="+n.Addr)...).CombinedOutput()
		output = string(out)
		if !strings.Contains(output, want) {
			return fmt.Errorf("%v: %s", err, out)
		}
		return nil
	})
	return output
}

// cancelThrough starts a query on one node, and finds and cancels it through another.
func cancelThrough(t *testing.T, runner, through *local.Server) {
	t.Helper()
	result := make(chan string, 1)
	go func() {
		cl := runner.Client().At(client.Local)
		defer cl.Close()
		path := "/api/v1/query?query=" + url.QueryEscape("slow{\nsource=\"hanging\"} # \x1b[2J")
		resp, err := cl.Do(t.Context(), http.MethodGet, path, http.Header{"X-Dashboard-Uid": {"k8s"}}, nil)
		if err != nil {
			result <- err.Error()
			return
		}
		result <- fmt.Sprintf("%d %s", resp.Status, resp.Body)
	}()
	const printed = `slow{\nsource="hanging"} # \x1b[2J`
	for line := range strings.Lines(awaitQueries(t, through, printed, "list")) {
		if strings.Contains(line, printed) {
			require.Regexp(t, "^"+runner.Name+"-.* running .* dashboard=k8s", line)
			id := strings.Fields(line)[0]
			awaitQueries(t, through, "canceled "+id, "cancel --id="+id)
			require.Regexp(t, "^422 .*canceled by an administrator", <-result)
			awaitQueries(t, through, "it may have finished", "cancel --id="+id)
		}
	}
}

func TestFindAndCancelQueries(t *testing.T) {
	t.Parallel()
	c := harness.New(t, withHangingSource(t))
	n1, n2, n3 := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	awaitQueries(t, n1, "group=g rule=one", "top --by=count")
	cancelThrough(t, n2, n1)

	const expensive = "sum_over_time(vector(1)[1d:1s])"
	for _, cl := range harness.Clients(t, c.Nodes) {
		_, err := cl.At(client.Local).Query(t.Context(), expensive, 1e12)
		require.NoError(t, err)
	}
	var top []querystats.Total
	harness.Await(t, time.Minute, "the sum of three nodes", func(context.Context) error {
		out := awaitQueries(t, n3, expensive, "top --by=memory --limit=2 -o json")
		if err := json.Unmarshal([]byte(out), &top); err != nil || top[0].Count != 3 {
			return fmt.Errorf("unexpected ranking: %s", out)
		}
		return nil
	})
	require.Equal(t, expensive, top[0].Query)
	require.Greater(t, top[0].PeakMemoryBytes, int64(86400*16))
	require.Less(t, top[1].PeakMemoryBytes, int64(64<<10), "the margin of a reservation must not count")
	require.Positive(t, top[0].CPUSeconds)

	// One node hangs and one is down, so there is no quorum.
	require.NoError(t, n3.Kill())
	require.NoError(t, n2.Pause())
	require.Regexp(t, "(?s)missing the queries of node n2.*missing the queries of node n3", awaitQueries(t, n1, expensive, "top"))
	require.NoError(t, n2.Kill())
	cancelThrough(t, n1, n1)
}
