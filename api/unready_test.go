// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/storepb"
	"github.com/deucaliondb/deucalion/cluster"
)

func TestUnreadyNodeClosesConnections(t *testing.T) {
	notice := ""
	i := newInstance(t, func(c *api.Config) { c.Status.Island = func() string { return notice } })
	const query = "/api/v1/query?query=1"
	require.Empty(t, i.get(query).header.Get("Connection"))

	for _, s := range []state{
		{ReadyErr: cluster.ErrNoLeader},
		{ReadyErr: cluster.ErrDiskFull},
		{ReadyErr: cluster.ErrClockOff},
		{ReadyErr: cluster.ErrStopped},
		{ReadyErr: cluster.ErrFSMFailed},
		{RecoveringErr: errors.New("cannot vote yet")},
	} {
		i.Set(s)
		for _, target := range []string{query, query + "&consistency=local", "/federate?match[]=up", "/api/v1/status/flags", "/metrics"} {
			require.Equal(t, "close", i.get(target).header.Get("Connection"), "%s with %+v", target, s)
		}
	}

	notice = "This node is in island mode."
	i.Set(state{ReadyErr: cluster.ErrNoLeader, Staleness: time.Minute, ReadIndexErr: cluster.ErrNoLeader})
	answered := i.get(query + "&consistency=local")
	require.Equal(t, http.StatusOK, answered.code)
	require.Empty(t, answered.header.Get("Connection"))
	refused := i.get(query)
	require.Equal(t, http.StatusServiceUnavailable, refused.code)
	require.NotEmpty(t, refused.header.Get("Retry-After"), "the HTTP server closes the connection after this header")
}

func TestUnreadyNodeDisconnectsGRPCClients(t *testing.T) {
	for name, c := range map[string]struct {
		state  state
		notice string
		code   codes.Code
		stays  bool
	}{
		"ready":                    {stays: true},
		"low disk":                 {state: state{ReadyErr: cluster.ErrDiskFull}},
		"island with current data": {state: state{ReadyErr: cluster.ErrNoLeader}, notice: "island", stays: true},
		"island with stale data":   {state: state{ReadyErr: cluster.ErrNoLeader, Staleness: time.Minute, ReadIndexErr: cluster.ErrNoLeader}, notice: "island", code: codes.Unavailable},
	} {
		t.Run(name, func(t *testing.T) {
			i := newInstance(t, func(cfg *api.Config) { cfg.Status.Island = func() string { return c.notice } })
			conn, _ := i.dial(t, false)
			ctx := callContext(t)
			call := func() error {
				_, err := storepb.NewStoreClient(conn).LabelNames(ctx, &storepb.LabelNamesRequest{}, grpc.WaitForReady(true))
				return err
			}
			require.NoError(t, call())
			i.Set(c.state)
			require.Equal(t, c.code, status.Code(call()))
			if c.stays {
				require.NoError(t, call()) // A GOAWAY frame would have arrived before this response.
				require.Equal(t, connectivity.Ready, conn.GetState())
				return
			}
			require.True(t, conn.WaitForStateChange(ctx, connectivity.Ready))
		})
	}
}

// A load balancer falls back to a node without a quorum before that node has become an island.
func TestFallbackBeforeIslandMode(t *testing.T) {
	i := newInstance(t, nil)
	fallback := []string{"X-Deucalion-Fallback", "island", "X-Deucalion-Consistency", "local"}
	i.Set(state{ReadyErr: errors.New("replaying the log"), NoQuorum: true})
	require.NotContains(t, i.get("/-/ready").text, "serves local reads")

	i.Set(state{})
	i.write(t, "m", 1)
	require.NotContains(t, i.get("/api/v1/query?query=m", fallback...).json(t), "warnings")

	i.Set(state{ReadyErr: cluster.ErrNoLeader, NoQuorum: true, Staleness: 11 * time.Second, ReadIndexErr: cluster.ErrNoLeader})
	ready := i.get("/-/ready")
	require.Equal(t, http.StatusServiceUnavailable, ready.code)
	require.Contains(t, ready.text, "serves local reads")
	for _, route := range []string{
		"query?query=m", "query?query=none", "query_range?query=m&start=0&end=60&step=1", "labels", "label/none/values",
		"series?match[]=m", "series?match[]=none", "query_exemplars?query=m",
	} {
		a := i.get("/api/v1/"+route, fallback...)
		require.Equal(t, http.StatusOK, a.code, route)
		require.Contains(t, a.text, "may lack recent samples", route)
	}
	require.Equal(t, http.StatusServiceUnavailable, i.get("/federate?match[]=m", fallback...).code, "this response cannot carry a warning")
	require.Equal(t, http.StatusOK, i.get("/federate?match[]=m&consistency=local", fallback...).code)

	i.Set(state{ReadyErr: cluster.ErrStopped, NoQuorum: true})
	require.NotContains(t, i.get("/-/ready").text, "serves local reads")
}

func TestHopelessRequestsAreRefused(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.Write.EnableOTLP = true })
	i.write(t, "m", 1)
	i.Set(state{ReadyErr: cluster.ErrNoLeader, LeaderlessErr: errors.New("no leader for 11s")})
	for path, contentType := range map[string]string{"/api/v1/write": "application/x-protobuf", "/api/v1/otlp/v1/metrics": "application/json"} {
		a := i.do(http.MethodPost, path, "a body that is never decoded", "Content-Type", contentType)
		require.Equal(t, http.StatusServiceUnavailable, a.code, path)
		require.Equal(t, "5", a.header.Get("Retry-After"), path)
		require.Contains(t, a.text, "no leader for 11s", path)
	}
	require.Contains(t, i.get("/metrics").text, "deucalion_remote_write_unavailable_requests_total 2")
	require.Contains(t, i.get("/api/v1/query?query=m", "X-Deucalion-Min-Index", "1000").text, "no leader for 11s")
	require.Equal(t, http.StatusOK, i.get("/api/v1/query?query=m", "X-Deucalion-Min-Index", "1").code)
}
