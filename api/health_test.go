// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"context"
	"errors"
	"math"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster"
)

// PassProbe can make a Kubernetes probe succeed on a node that is not ready. Other clients must
// still get 503.
func TestPassProbe(t *testing.T) {
	notice := ""
	i := newInstance(t, func(c *api.Config) {
		c.Status.Island = func() string { return notice }
		c.Status.PassProbe = func(_ context.Context, island bool) bool { return island }
	})
	i.Set(state{ReadyErr: errors.New("no quorum")})
	probe := func() int { return i.get("/-/ready", "User-Agent", "kube-probe/1.34").code }
	require.Equal(t, 503, probe())
	notice = "This node is in island mode."
	require.Equal(t, 503, i.get("/-/ready").code)
	require.Equal(t, 200, probe())
}

func TestReadiness(t *testing.T) {
	i := newInstance(t, nil)
	i.Set(state{ReadyErr: errors.New("not caught up yet"), Staleness: math.MaxInt64})
	a := i.get("/-/ready")
	require.Equal(t, 503, a.code)
	require.Contains(t, a.text, "not caught up yet")
	require.Equal(t, "false", a.header.Get("X-Prometheus-Stopping"))
	for _, target := range []string{"/api/v1/query?query=1", "/api/v1/labels", "/api/v1/status/tsdb"} {
		a = i.get(target)
		require.Equal(t, 503, a.code, target)
		require.Equal(t, "Service Unavailable", a.text, target)
	}
	require.Equal(t, 503, i.do(http.MethodPost, "/api/v1/write", "").code)
	require.Equal(t, 200, i.get("/api/v1/query?query=1&consistency=local").code, "local reads must be served before the node has caught up")
	require.Equal(t, 200, i.get("/api/v1/cluster").code)
	require.Equal(t, 200, i.get("/-/healthy").code)

	i.Set(state{})
	require.Equal(t, 200, i.get("/api/v1/query?query=1").code)
	require.Equal(t, "Deucalion Server is Ready.\n", i.get("/-/ready").text)

	i.Set(state{ReadyErr: errors.New("no leader")})
	require.Equal(t, 503, i.get("/-/ready").code)
	require.Equal(t, 200, i.get("/api/v1/query?query=1").code, "reads must continue without a leader")

	i.Set(state{RecoveringErr: errors.New("cannot vote yet")})
	require.Equal(t, 503, i.get("/-/ready").code)
	require.Equal(t, 200, i.get("/api/v1/query?query=1").code)

	i.Set(state{ReadyErr: cluster.ErrDraining})
	require.Equal(t, "true", i.get("/-/ready").header.Get("X-Prometheus-Stopping"))
	require.Equal(t, 200, i.get("/api/v1/query?query=1").code, "load balancers have yet to notice the shutdown")

	for _, s := range []state{{ReadyErr: cluster.ErrStopped}, {ReadyErr: cluster.ErrDraining, NoQuorum: true}} {
		i.Set(s)
		require.Equal(t, 503, i.get("/api/v1/query?query=1&consistency=local").code, "%+v", s)
	}
}

// The last pod is ready for Kubernetes and answers queries, unless a level was chosen.
func TestLastPod(t *testing.T) {
	const query = "/api/v1/query?query=1"
	for _, levelIsDefault := range []bool{true, false} {
		serving := false
		i := newInstance(t, func(c *api.Config) {
			c.Reads.LevelIsDefault = levelIsDefault
			c.Status.LastPod = func() bool { return serving }
		})
		i.Set(state{ReadyErr: errors.New("no quorum"), Staleness: time.Minute, ReadIndexErr: cluster.ErrNoLeader})
		probe := func() int { return i.get("/-/ready", "User-Agent", "kube-probe/1.34").code }
		require.Equal(t, 503, probe())
		require.Equal(t, 503, i.get(query).code)

		serving = true
		require.Equal(t, 200, probe())
		require.Equal(t, 503, i.get("/-/ready").code)
		require.Equal(t, levelIsDefault, i.get(query).code == 200)
		require.Equal(t, 503, i.get(query+"&consistency=bounded").code)
		require.Equal(t, 503, i.get(query, "X-Deucalion-Consistency", "bounded").code)
		require.Equal(t, 503, i.get("/federate?match[]=up").code, "this response cannot carry a warning")

		i.Set(state{ReadyErr: cluster.ErrStopped})
		require.Equal(t, 503, probe())
	}
}

// A load balancer can still take a node for an island just after that node has restarted.
func TestFallbackToRestartedIsland(t *testing.T) {
	const query = "/api/v1/query?query=up&consistency=local"
	notice := ""
	i := newInstance(t, func(c *api.Config) { c.Status.Island = func() string { return notice } })
	i.Set(state{ReadyErr: errors.New("replaying the log")})
	require.Equal(t, 503, i.get(query, "X-Deucalion-Fallback", "island").code)
	require.Equal(t, 200, i.get(query).code)

	notice = "This node has reached no majority since its start."
	require.Equal(t, 200, i.get(query, "X-Deucalion-Fallback", "island").code)
}

// An island has no leader to lag behind, and may never have caught up with one.
func TestIslandExplainsRefusedReads(t *testing.T) {
	const notice = "This node has reached no majority."
	i := newInstance(t, func(c *api.Config) { c.Status.Island = func() string { return notice } })
	for _, s := range []state{{ReadyErr: errors.New("not caught up yet")}, {}, {ReadyErr: cluster.ErrNoLeader, Staleness: time.Hour, ReadIndexErr: cluster.ErrNoLeader}} {
		i.Set(s)
		a := i.get("/api/v1/query?query=up")
		if s.ReadyErr != nil {
			require.Equal(t, 503, a.code)
			require.Contains(t, a.text, notice+" Use consistency=local")
		}
	}
}

// A load balancer adds its header without reading the parameters, which may be in the body.
func TestFallbackKeepsRequestedConsistency(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.Status.Island = func() string { return "This node has reached no majority." } })
	i.Set(state{ReadyErr: cluster.ErrNoLeader, Staleness: time.Hour, ReadIndexErr: cluster.ErrNoLeader})
	for param, want := range map[string]int{"": 200, "local": 200, "bounded": 503} {
		query := "/api/v1/query?query=up&consistency=" + param
		require.Equal(t, want, i.get(query, "X-Deucalion-Consistency", "local", "X-Deucalion-Fallback", "island").code, param)
		require.Equal(t, 200, i.get(query, "X-Deucalion-Consistency", "local").code, param)
	}
}
