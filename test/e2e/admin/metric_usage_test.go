// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package admin_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/query/usage"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const usageRules = `groups:
- name: g
  interval: 1s
  rules:
  - alert: NeverFires
    expr: by_rule{code="500", __ignore_usage__=""}
    annotations: {summary: '{{ query "by_template" }}'}
`

func TestMetricUsage(t *testing.T) {
	t.Parallel()
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(receiver.Close)
	config := filepath.Join(t.TempDir(), "deucalion.yml")
	require.NoError(t, os.WriteFile(config, []byte("rule_files: [rules.yml]\nremote_write: [{url: '"+receiver.URL+"'}]"), 0o644))
	require.NoError(t, os.WriteFile(filepath.Join(filepath.Dir(config), "rules.yml"), []byte(usageRules), 0o644))
	c := harness.New(t, "--config.file="+config)
	clients, now := harness.Clients(t, c.Nodes), time.Now().UnixMilli()
	const hostile = "=\"x\".\n\x1b"
	var series []prompb.TimeSeries
	for i, name := range []string{hostile, hostile, "by_query", "by_read", "by_rule", "by_template"} {
		series = append(series, prompb.TimeSeries{Labels: client.Labels("__name__", name, "i", fmt.Sprint(i)), Samples: []prompb.Sample{{Timestamp: now}}})
	}
	harness.Await(t, time.Minute, "the write", func(ctx context.Context) error { return clients[0].Write(ctx, series) })
	harness.Await(t, time.Minute, "the reads", func(ctx context.Context) error {
		_, errQuery := clients[2].Query(ctx, "by_query", now)
		_, errRead := clients[2].At("linearizable").Read(ctx, 0, math.MaxInt64, &prompb.LabelMatcher{Name: "i", Value: "3"})
		return errors.Join(errQuery, errRead)
	})

	awaitOneUnused := func(n *local.Server) (r usage.Report) {
		out := awaitUsage(t, n, []string{"--unused", "-o", "json"}, `"matchedRecordsTotal": 1,`)
		require.NoError(t, json.Unmarshal(out, &r))
		require.Equal(t, []usage.Record{{Name: hostile, Series: 2, LastUse: new(int64)}}, r.Records)
		return r
	}
	before := awaitOneUnused(c.Nodes[0])
	awaitUsage(t, c.Nodes[1], []string{"--limit=1"}, `unused     ="x".\n\x1b`+"\nshowing 1 of 5", "recorded since", "remote_write forwards samples")
	awaitUsage(t, c.Nodes[1], []string{"drop-rules", hostile, "by_query", "typo", "up"},
		`regex: "=\"x\"\\.\n\x1b|by_query|typo|up"`, `"by_query" was last used`, `no metric is named "typo"`, "cannot drop it", "would lose them")
	awaitUsage(t, c.Nodes[1], []string{"--unused-for=6m"}, "warning: --unused-for=6m")

	// Only n3 has seen the reads.
	require.NoError(t, c.Nodes[2].Stop())
	awaitUsage(t, c.Nodes[0], nil, "node n3 did not report", "2       unknown", "Z  by_query", "Z  by_read")
	awaitUsage(t, c.Nodes[0], []string{"--unused", "-o", "json"}, `"records": []`, `"complete": false`)

	require.NoError(t, c.Nodes[1].Kill())
	require.NoError(t, c.Nodes[0].Kill())
	harness.Start(t, c)
	require.Equal(t, before, awaitOneUnused(c.Nodes[2]))
}

// awaitUsage repeats "deucalion metric-usage" until its output has all wanted texts.
func awaitUsage(t *testing.T, n *local.Server, args []string, want ...string) (out []byte) {
	t.Helper()
	args = append([]string{"metric-usage"}, append(args, "--url="+n.Addr)...)
	harness.Await(t, time.Minute, "the usage of metrics", func(ctx context.Context) (err error) {
		out, err = exec.CommandContext(ctx, os.Getenv("DEUCALION_BIN"), args...).CombinedOutput()
		for _, text := range want {
			if !strings.Contains(string(out), text) {
				return fmt.Errorf("%q is missing from %s", text, out)
			}
		}
		return err
	})
	return out
}
