// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package rules_test

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

func TestMain(m *testing.M) { harness.Main(m) }

const (
	enableAPI = "--web.enable-rules-api"
	deadline  = time.Minute
)

func startNode(t *testing.T, flags ...string) *local.Server {
	t.Helper()
	c := harness.Prepare(t, local.ClusterOptions{Nodes: 1, Flags: flags})
	harness.Start(t, c)
	return c.Nodes[0]
}

// rulesPath returns the path of the namespace or group with the given names.
func rulesPath(names ...string) string {
	path := "/config/v1/rules"
	for _, name := range names {
		path += "/" + url.PathEscape(name)
	}
	return path
}

func request(ctx context.Context, n *local.Server, method, path, body string) (*client.Response, error) {
	cl := n.Client()
	defer cl.Close()
	return cl.Do(ctx, method, path, nil, []byte(body))
}

// mustCall is mustRequest for the namespace or group with the given names.
func mustCall(t *testing.T, status int, n *local.Server, method, body string, names ...string) string {
	t.Helper()
	return mustRequest(t, status, n, method, rulesPath(names...), body)
}

// mustRequest requires a status and returns the body. It repeats a request that has met a leader
// election, as clients do.
func mustRequest(t *testing.T, status int, n *local.Server, method, path, body string) string {
	t.Helper()
	return mustRequestWithHeader(t, status, n, method, path, nil, body)
}

func mustRequestWithHeader(t *testing.T, status int, n *local.Server, method, path string, header http.Header, body string) string {
	t.Helper()
	cl := n.Client()
	defer cl.Close()
	var resp *client.Response
	harness.Await(t, deadline, "a leader", func(ctx context.Context) (err error) {
		if resp, err = cl.Do(ctx, method, path, header, []byte(body)); err == nil && resp.Status == 503 && status != 503 {
			return resp.Err()
		}
		return err
	})
	require.Equal(t, status, resp.Status, "%s", resp.Body)
	return string(resp.Body)
}

// group returns a group that records expr as the metric name every second.
func group(name, metric, expr string) string {
	return fmt.Sprintf("{name: %q, interval: 1s, rules: [{record: %s, expr: %q}]}", name, metric, expr)
}

// awaitResult waits until an instant query has a result, and returns its first value.
func awaitResult(t *testing.T, n *local.Server, expr string) (value string) {
	t.Helper()
	cl := n.Client().At(client.Local)
	defer cl.Close()
	harness.Await(t, deadline, expr, func(ctx context.Context) error {
		result, err := cl.Query(ctx, expr, time.Now().UnixMilli())
		if err != nil {
			return err
		}
		if len(result.Series) == 0 {
			return fmt.Errorf("no result on %s", n.Name)
		}
		value = result.Series[0].Points[0].Value
		return nil
	})
	return value
}

// awaitEvaluation waits until a rule records the metric anew.
func awaitEvaluation(t *testing.T, n *local.Server, metric string) {
	t.Helper()
	awaitResult(t, n, fmt.Sprintf("timestamp(%s) > %s", metric, client.Seconds(time.Now().UnixMilli())))
}

// deucalion runs a subcommand, requires an exit code and returns the output.
func deucalion(t *testing.T, code int, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	cmd := exec.CommandContext(ctx, os.Getenv("DEUCALION_BIN"), args...)
	out, err := cmd.CombinedOutput()
	require.Equal(t, code, cmd.ProcessState.ExitCode(), "%v: %v\n%s", args, err, out)
	return string(out)
}

func writeFile(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(t, os.WriteFile(path, []byte(text), 0o644))
	return path
}
