// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rolling

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// maintenance appends each node that it works on to done. It cannot log in to the node unreachable.
func (c *mockCluster) maintenance(done *[]string, unreachable string, nodes ...string) Maintenance {
	return Maintenance{
		Nodes: nodes,
		Check: func(_ context.Context, id string) error {
			if id == unreachable {
				return errors.New("no route to host")
			}
			return nil
		},
		Run: func(_ context.Context, id string) error {
			n := c.node(id)
			require.True(c.t, n.stopping() || n.dead, "a running node must have admitted it")
			if n.dead {
				n.dead = false
				c.restart(n)
			}
			*done = append(*done, id)
			return nil
		},
	}
}

func TestMaintenance(t *testing.T) {
	dead := func(id string) func(*mockCluster) { return func(c *mockCluster) { c.node(id).dead = true } }
	for name, test := range map[string]struct {
		run                  func(context.Context, Cluster, Maintenance, Limit, io.Writer) error
		prepare              func(*mockCluster)
		nodes, done          []string
		unreachable, failure string
	}{
		"reboot of all":        {run: Maintain, done: leaderLast},
		"reboot of one":        {run: Maintain, nodes: []string{"n3"}, done: []string{"n3"}},
		"reboot of a stranger": {run: Maintain, nodes: []string{"n2", "n9"}, failure: "n9 is not a member"},
		"reboot without ssh":   {run: Maintain, unreachable: "n3", failure: "no route to host"},
		"reboot of a second":   {run: Maintain, prepare: dead("n3"), nodes: []string{"n2"}, failure: "would cost the quorum"},
		"reboot after a crash": {run: Maintain, done: leaderLast, prepare: func(c *mockCluster) {
			c.onRestart = func() { c.node("n1").restarts++ }
		}},
		"rebuild of a running node": {run: Rebuild, nodes: []string{"n2"}, done: []string{"n2"}},
		"rebuild of a failed node":  {run: Rebuild, prepare: dead("n2"), nodes: []string{"n2"}, done: []string{"n2"}},
		"rebuild of a second":       {run: Rebuild, prepare: dead("n3"), nodes: []string{"n2"}, failure: "would cost the quorum"},
		"rebuild beside a full disk": {run: Rebuild, nodes: []string{"n2"}, failure: "only 1 of the 3 voters", prepare: func(c *mockCluster) {
			c.node("n3").disk = "critical"
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3)
				if test.prepare != nil {
					test.prepare(c)
				}
				var done []string
				err := test.run(t.Context(), c.client(allHosts...), c.maintenance(&done, test.unreachable, test.nodes...), Limit{Time: time.Hour}, io.Discard)
				require.Equal(t, test.done, done)
				require.Equal(t, test.done, c.order)
				if test.failure != "" {
					require.ErrorContains(t, err, test.failure)
					return
				}
				require.NoError(t, err)
				require.True(t, c.node(done[len(done)-1]).ready())
			})
		})
	}
}

// The supervisor starts each node again long before its machine shuts down.
func TestDelayedReboot(t *testing.T) {
	for name, test := range map[string]struct {
		delay   time.Duration
		order   []string
		failure string
	}{
		"late":  {delay: 2 * time.Minute, order: []string{"n2", "n2", "n3", "n3", "n1", "n1"}},
		"never": {delay: time.Hour, order: []string{"n2"}, failure: "node n2 is running, but not rebooted\nRebooted: none."},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3)
				work := Maintenance{Done: "Rebooted"}
				work.Run = func(_ context.Context, id string) error {
					shutdown := time.AfterFunc(test.delay, func() {
						c.mu.Lock()
						defer c.mu.Unlock()
						c.restart(c.node(id))
					})
					t.Cleanup(func() { shutdown.Stop() })
					return nil
				}
				work.Verify = func(_ context.Context, id string) error {
					c.mu.Lock()
					defer c.mu.Unlock()
					if c.node(id).restarts < 2 {
						return errors.New("not rebooted")
					}
					return nil
				}
				err := Maintain(t.Context(), c.client(allHosts...), work, Limit{Time: 30 * time.Minute}, io.Discard)
				require.Equal(t, test.order, c.order)
				if test.failure != "" {
					require.ErrorContains(t, err, test.failure)
					return
				}
				require.NoError(t, err)
			})
		})
	}
}
