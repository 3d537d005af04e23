// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

var errIncomplete = errors.New("digests are incomplete")

// Same checks that all nodes of c have the same state, and returns their exemplars and metadata as
// JSON. It runs a consistency check, which also covers the series table and the settings, and
// compares the responses of the exemplar and metadata APIs. All nodes must be healthy, and no
// writes may be in flight.
func Same(t *testing.T, c *local.Cluster) (exemplars, metadata string) {
	t.Helper()
	sameDigest(t, Leader(t, c))
	now := time.Now()
	for i, n := range c.Nodes {
		x := getData(t, n, "/api/v1/query_exemplars", url.Values{
			"query": {`{__name__=~".+"}`},
			"start": {client.Seconds(now.Add(-24 * time.Hour).UnixMilli())}, "end": {client.Seconds(now.Add(time.Hour).UnixMilli())},
		})
		m := getData(t, n, "/api/v1/metadata", nil)
		if i == 0 {
			exemplars, metadata = x, m
		}
		require.Equal(t, exemplars, x, "exemplars of %s and %s", c.Nodes[0].Name, n.Name)
		require.Equal(t, metadata, m, "metadata of %s and %s", c.Nodes[0].Name, n.Name)
	}
	return exemplars, metadata
}

// sameDigest runs a consistency check and requires it to pass. It retries while any node has no
// result, because that node may be busy with a scheduled check or may have just been elected.
func sameDigest(t *testing.T, leader *local.Server) {
	t.Helper()
	cl := leader.Client()
	defer cl.Close()
	var d *client.Digest
	Await(t, readyTimeout, "the digests of all nodes", func(ctx context.Context) (err error) {
		if d, err = cl.Digest(ctx); err == nil && d.Result == "incomplete" {
			err = fmt.Errorf("%w: %+v", errIncomplete, d.Nodes)
		}
		return err
	})
	text, err := json.Marshal(d)
	require.NoError(t, err)
	require.Equal(t, "equal", d.Result, "%s", text)
}

// getData returns the "data" field of the response to a linearizable API request.
func getData(t *testing.T, n *local.Server, path string, params url.Values) string {
	t.Helper()
	cl := n.Client().At(client.Linearizable)
	defer cl.Close()
	var raw json.RawMessage
	require.NoError(t, cl.Data(t.Context(), path, params, &raw), "%s of %s", path, n.Name)
	return string(raw)
}
