// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package compose_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// action changes the container of a node.
type action func(t *testing.T, p *project, node string)

// fault is a failure of one node, which is the leader unless follower is set.
type fault struct {
	name         string
	follower     bool
	inject, undo action
}

var (
	killed       = fault{name: "leader killed", inject: command("kill"), undo: command("start")}
	stopped      = fault{name: "leader stopped", inject: stop, undo: command("start")}
	paused       = fault{name: "leader paused", inject: command("pause"), undo: command("unpause")}
	disconnected = disconnectedFrom("cluster")
)

// command returns an action that runs a Docker command on the container.
func command(name string) action {
	return func(t *testing.T, p *project, node string) {
		// A start resets the count, which would hide an earlier crash.
		require.Equal(t, "0", p.inspect(t, node, ".RestartCount"), "%s crashed and was restarted", node)
		docker(t, name, p.container(node))
	}
}

func stop(t *testing.T, p *project, node string) {
	p.compose(t, "stop", node)
	require.Equal(t, "0", p.inspect(t, node, ".State.ExitCode"), "%s did not shut down cleanly", node)
}

func disconnectedFrom(network string) fault {
	return fault{
		name:   "leader disconnected from the " + network + " network",
		inject: func(t *testing.T, p *project, node string) { p.disconnect(t, node, network) },
		undo:   func(t *testing.T, p *project, node string) { p.connect(t, node, network) },
	}
}

// survive injects one fault after another. Each lasts until the other nodes provide full service.
func (w *workload) survive(t *testing.T, faults ...fault) {
	t.Helper()
	for _, f := range faults {
		victim := w.awaitLeader(t)
		if f.follower {
			victim = nodes[(slices.Index(nodes, victim)+1)%len(nodes)]
		}
		t.Logf("%s: %s", f.name, victim)
		f.inject(t, w.project, victim)
		w.requireService(t, f.name)
		f.undo(t, w.project, victim)
	}
	w.awaitLeader(t)
	w.requireAlertStateKept(t)
}

// TestContainerFaults runs compose.yaml through faults of single nodes, and then kills all nodes.
func TestContainerFaults(t *testing.T) {
	requireEngine(t)
	c := plainCluster(t, newProject(t, current))
	c.compose(t, "up", "--build", "--detach")
	w := startWorkload(t, c)
	faults := []fault{killed, disconnected}
	if !testing.Short() {
		followerKilled := fault{name: "follower killed", follower: true, inject: killed.inject, undo: killed.undo}
		faults = append(faults, stopped, paused, disconnectedFrom("client"), followerKilled)
	}
	w.survive(t, faults...)

	c.compose(t, append([]string{"kill"}, nodes...)...)
	c.compose(t, "up", "--detach")
	w.finish(t)
}

// TestSecureContainerFaults runs compose.secure.yaml through faults of the leader.
func TestSecureContainerFaults(t *testing.T) {
	requireEngine(t)
	c := secureCluster(t, newProject(t, current))
	c.compose(t, "up", "--build", "--detach")
	w := startWorkload(t, c)

	anonymous := c.client(t, "haproxy", c.tlsConfig(t))
	requireStatus(t, anonymous, http.MethodGet, "/api/v1/labels", http.StatusUnauthorized)
	requireStatus(t, c.writer, http.MethodGet, "/api/v1/labels", http.StatusForbidden)
	requireStatus(t, c.reader, http.MethodPost, "/api/v1/write", http.StatusForbidden)
	_, err := c.client(t, "node1", c.tlsConfig(t)).Do(t.Context(), http.MethodGet, "/-/ready", nil, nil)
	require.Error(t, err, "a node accepted a client without a certificate")

	w.survive(t, killed, stopped, paused, disconnected)
	w.finish(t)
}

// requireStatus checks the status of a request, which it repeats while HAProxy finds no node.
func requireStatus(t *testing.T, cl *client.Client, method, path string, want int) {
	t.Helper()
	await(t, "a response to "+path, func(ctx context.Context) error {
		resp, err := cl.Do(ctx, method, path, nil, nil)
		if err != nil {
			return err
		}
		if resp.Status >= http.StatusInternalServerError {
			return fmt.Errorf("status %d", resp.Status)
		}
		require.Equal(t, want, resp.Status, "%s %s: %s", method, path, resp.Body)
		return nil
	})
}
