// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// The default window of release 0.8.0 is 0. Nodes with the same file must still agree at every step
// of an upgrade and of its undo.
func TestUpgradeWithDefaultWindow(t *testing.T) {
	previous := lastRelease(t)
	c := startRelease(t, previous)
	for i, want := range []time.Duration{0, 0, time.Hour} {
		restartWith(t, c.Nodes[i], os.Getenv("DEUCALION_BIN"))
		awaitWindow(t, c, want)
	}
	for _, n := range c.Nodes {
		restartWith(t, n, previous)
		awaitWindow(t, c, 0)
	}
}

// awaitWindow waits until every node has the given window, and knows that it is in effect.
func awaitWindow(t *testing.T, c *local.Cluster, want time.Duration) {
	t.Helper()
	cl := harness.Clients(t, c.Nodes)[0]
	harness.Await(t, deadline, "a window of "+want.String(), func(ctx context.Context) error {
		var status struct {
			Nodes []struct {
				Settings struct {
					Window time.Duration `json:"out_of_order_window_ns"`
				}
				InEffect    *string `json:"configuration_in_effect"`
				Differences []any   `json:"settings_differences"`
			}
		}
		if err := cl.Data(ctx, "/api/v1/cluster", nil, &status); err != nil {
			return err
		}
		for _, n := range status.Nodes {
			if n.Settings.Window != want || n.InEffect == nil || len(n.Differences) > 0 {
				return fmt.Errorf("%w: %+v", errNotYet, status.Nodes)
			}
		}
		return nil
	})
}
