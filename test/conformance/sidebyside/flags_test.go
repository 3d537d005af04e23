// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// otherDefaults are the flags whose values may differ between the two servers, either because of
// the test setup or by design.
var otherDefaults = map[string]bool{
	// Set by the tests.
	"config.file": true, "storage.tsdb.path": true, "web.listen-address": true, "storage.tsdb.retention.time": true,
	"web.route-prefix": true, // Prometheus shows the value that it derives from the external URL.
	"web.page-title":   true, "enable-feature": true,
	// Prometheus shows 0 for the default, whereas Deucalion shows the effective value.
	"storage.tsdb.max-block-duration": true, "storage.tsdb.max-block-chunk-segment-size": true, "storage.tsdb.wal-segment-size": true,
}

// compareFlags checks that each Prometheus flag either exists with the same default or is listed in
// docs/reference/differences.md.
func (s *comparison) compareFlags() {
	s.t.Helper()
	flags := func(c *client.Client) map[string]string {
		var out map[string]string
		ctx, cancel := context.WithTimeout(s.t.Context(), compareTimeout)
		defer cancel()
		require.NoError(s.t, c.Data(ctx, "/api/v1/status/flags", nil, &out))
		return out
	}
	docs, err := os.ReadFile("../../../docs/reference/differences.md")
	require.NoError(s.t, err)
	want, got := flags(s.stock), flags(s.nodes[0])
	require.Greater(s.t, len(want), 50)
	var wrong []string
	for name, value := range want {
		own, ok := got[name]
		switch {
		case ok && (own == value || otherDefaults[name]):
		case ok:
			wrong = append(wrong, fmt.Sprintf("--%s is %q, stock has %q", name, own, value))
		case name == "write-documentation": // A hidden flag, which generates the manual of Prometheus.
		case strings.HasPrefix(name, "storage.agent.") && strings.Contains(string(docs), "`--storage.agent.*`"):
		case !strings.Contains(string(docs), "`--"+name+"`"):
			wrong = append(wrong, "--"+name+" is neither known nor in docs/reference/differences.md")
		}
	}
	require.Empty(s.t, wrong)
}

// compareFeatures checks that a node reports every feature that Prometheus reports, whether enabled
// or not.
func (s *comparison) compareFeatures() {
	s.t.Helper()
	features := func(c *client.Client) (out map[string]map[string]bool) {
		require.NoError(s.t, c.Data(s.t.Context(), "/api/v1/features", nil, &out))
		return out
	}
	want, got := features(s.stock), features(s.nodes[0])
	var unknown []string
	for part, names := range want {
		for name := range names {
			if _, ok := got[part][name]; !ok {
				unknown = append(unknown, part+" "+name)
			}
		}
	}
	require.Empty(s.t, unknown)
}
