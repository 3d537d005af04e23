// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"context"
	"fmt"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// Metrics returns the metrics that a server exports.
func Metrics(t *testing.T, s *local.Server) client.Metrics {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), readyTimeout)
	defer cancel()
	cl := s.Client()
	defer cl.Close()
	m, err := cl.Metrics(ctx)
	require.NoError(t, err, "metrics of %s", s.Name)
	return m
}

// Term returns the highest Raft term of the running nodes. Every election raises it.
func Term(t *testing.T, c *local.Cluster) (term uint64) {
	t.Helper()
	for _, n := range c.Nodes {
		if n.Running() {
			term = max(term, uint64(Metrics(t, n).Sum("deucalion_raft_term")))
		}
	}
	require.NotZero(t, term, "no node reports a Raft term")
	return term
}

// TransferLeader asks the leader to hand over to another node, and waits until all nodes follow it.
func TransferLeader(t *testing.T, c *local.Cluster, to *local.Server) {
	t.Helper()
	cl := Leader(t, c).Client()
	defer cl.Close()
	resp, err := cl.Post(t.Context(), "/api/v1/admin/cluster/transfer_leader", url.Values{"id": {to.Name}})
	require.NoError(t, err)
	require.NoError(t, resp.Err())
	require.Equal(t, to.Name, Leader(t, c).Name, "leader after the transfer")
}

// AwaitLevel waits until each node reports at least the given log format level.
func AwaitLevel(t testing.TB, level uint32, nodes ...*local.Server) {
	t.Helper()
	for _, cl := range Clients(t, nodes) {
		Await(t, 2*time.Minute, fmt.Sprint("log format level ", level), func(ctx context.Context) error {
			var status struct{ Level uint32 }
			err := cl.Data(ctx, "/api/v1/cluster", nil, &status)
			if err == nil && status.Level < level {
				err = fmt.Errorf("%s reports level %d", cl.URL, status.Level)
			}
			return err
		})
	}
}
