// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"context"
	"fmt"
	"maps"
	"regexp"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// withoutMetrics matches the metrics that a node lacks. They belong to parts of Prometheus that
// Deucalion replaces: the TSDB, the forwarding from its WAL, and the restoring of alerts.
var withoutMetrics = regexp.MustCompile(`^prometheus_(tsdb|wal_watcher)_|^prometheus_remote_storage_(exemplars|histograms)_in_total$|^prometheus_rule_group_last_restore_duration_seconds$`)

// compareMetrics checks that at least one node exposes each metric that Prometheus exposes.
func (s *comparison) compareMetrics(ctx context.Context) error {
	names := func(c *client.Client) (map[string]bool, error) {
		resp, err := c.Get(ctx, "/metrics", nil)
		out := map[string]bool{}
		if err == nil {
			for _, m := range regexp.MustCompile(`(?m)^# TYPE (\S+)`).FindAllSubmatch(resp.Body, -1) {
				out[string(m[1])] = true
			}
		}
		return out, err
	}
	got := map[string]bool{}
	for _, n := range s.nodes {
		all, err := names(n)
		if err != nil {
			return err
		}
		maps.Copy(got, all)
	}
	want, err := names(s.stock)
	maps.DeleteFunc(want, func(name string, _ bool) bool { return withoutMetrics.MatchString(name) })
	if missing := minus(want, got); len(missing) > 0 {
		return fmt.Errorf("%w: no node has %s", errDiffers, missing)
	}
	return err
}
