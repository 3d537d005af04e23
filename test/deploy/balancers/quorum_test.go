// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package balancers_test

import (
	"context"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestQuorumLoss checks that the shipped files keep a dashboard working after a quorum loss, long
// before the last node enters island mode. That includes a query that is waiting for a quorum.
func TestQuorumLoss(t *testing.T) {
	o := proxyOptions{secrets: initSecrets(t)}
	c := harness.Prepare(t, local.ClusterOptions{Flags: []string{"--cluster.island-after=1h"}})
	o.secrets.secureNodes(t, c)
	harness.Start(t, c)
	for _, n := range c.Nodes {
		o.nodes = append(o.nodes, n.Addr)
	}
	clients := map[string]*client.Client{}
	for _, p := range proxies() {
		cl := p.start(t, o).Client()
		defer cl.Close()
		clients[p.name] = cl
	}
	throughEach := func(f func(name string, cl *client.Client)) {
		var running sync.WaitGroup
		for name, cl := range clients {
			running.Go(func() { f(name, cl) })
		}
		running.Wait()
	}
	importText := func(name string, cl *client.Client) (*client.Response, error) {
		return cl.Do(t.Context(), http.MethodPost, "/api/v1/import/prometheus", nil, []byte("through_"+name+" 1\n"))
	}
	throughEach(func(name string, cl *client.Client) {
		resp, err := importText(name, cl)
		if assert.NoError(t, err, name) && assert.NoError(t, resp.Err(), name) {
			resp, err = cl.Post(t.Context(), "/api/v1/query", url.Values{"query": {"through_" + name}})
			if assert.NoError(t, err, name) {
				assert.Contains(t, string(resp.Body), "through_"+name)
			}
		}
	})
	last := harness.Leader(t, c)
	for _, n := range c.Followers(last) {
		require.NoError(t, n.Stop())
	}
	up := url.Values{"query": {"up"}}
	throughEach(func(name string, cl *client.Client) {
		for range 3 {
			for _, query := range []func(context.Context, string, url.Values) (*client.Response, error){cl.Post, cl.Get} {
				resp, err := query(t.Context(), "/api/v1/query", up)
				if assert.NoError(t, err, name) {
					assert.Contains(t, string(resp.Body), "has no quorum", name)
				}
			}
		}
	})

	// The fallback must not turn a request that needs a quorum into a success.
	var write []byte
	require.NoError(t, ledger.New("refused").WriteOne(func(body []byte) error {
		write = body
		return nil
	}))
	throughEach(func(name string, cl *client.Client) {
		refused := func(resp *client.Response, err error) {
			if assert.NoError(t, err, name) {
				assert.Contains(t, []int{http.StatusBadGateway, http.StatusServiceUnavailable}, resp.Status, "%s: %s", name, resp.Body)
			}
		}
		ctx := t.Context()
		refused(cl.WriteBody(ctx, write))
		refused(importText(name, cl))
		refused(cl.At(client.Linearizable).Do(ctx, http.MethodGet, "/api/v1/query?query=up", nil, nil))
		refused(cl.Do(ctx, http.MethodGet, "/api/v1/query?query=up&consistency=linearizable", nil, nil))
		// This response has no place for a warning.
		refused(cl.Do(ctx, http.MethodGet, "/federate?match[]=up", nil, nil))
	})

	throughEach(func(name string, cl *client.Client) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		out, err := exec.CommandContext(ctx, os.Getenv("DEUCALION_BIN"), "peers", "--url="+cl.URL,
			"--http.config.file="+o.secrets.path("operator/http.yml")).CombinedOutput()
		assert.NoError(t, err, "%s: %s", name, out)
		for _, n := range c.Nodes {
			assert.Regexp(t, `(?m)^`+n.Name+`\b`, string(out), name)
		}
	})
}
