// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"encoding/binary"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/internal/logging"
)

const (
	// relayPath is the peer endpoint that passes a request on to a third node.
	relayPath = "/scrape/relay"
	// peerTimeout limits one request to a peer.
	peerTimeout = 2 * time.Second
	// maxResponseBytes limits the size of a peer's response.
	maxResponseBytes = 64 << 20
)

// peerClient calls the scrapers of other nodes. Safe for concurrent use.
type peerClient struct {
	Cluster
	logger     *slog.Logger
	logLimiter logging.Limiter
	failures   prometheus.Counter
}

// serveKeys returns the handler for fetchKeys.
func serveKeys(keys func() []uint64) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		_ = binary.Write(w, binary.LittleEndian, keys()) // The peer retries on failure.
	}
}

// fetchKeys returns the list that m serves at path.
func (c *peerClient) fetchKeys(ctx context.Context, m cluster.Member, path string) ([]uint64, error) {
	b, err := c.ask(ctx, m, path, nil)
	if err != nil {
		return nil, err
	}
	keys := make([]uint64, (len(b)+7)/8) // Rounded up, so that a truncated list is an error.
	_, err = binary.Decode(b, binary.LittleEndian, keys)
	return keys, err
}

// serveJSON returns the handler for call.
func serveJSON[Request, Response any](respond func(Request) Response) http.HandlerFunc {
	return transport.JSONHandler(maxResponseBytes, respond)
}

// call posts request to m as JSON, and decodes the result into response.
func (c *peerClient) call(ctx context.Context, m cluster.Member, path string, request, response any) error {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	client, id, uri := c.route(m, path)
	return client.Call(ctx, id, uri, request, response)
}

// reportFailure counts and logs the error of a request to m, if any.
func (c *peerClient) reportFailure(ctx context.Context, msg string, m cluster.Member, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	c.failures.Inc()
	if c.logLimiter.Allow(msg) {
		c.logger.Warn(msg, "other_node", m.ID, "err", err)
	}
}

// ServeHTTP serves relayPath. It relays only to a node that it reaches directly, so that two nodes
// cannot pass a request back and forth.
func (c *peerClient) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	id, path := r.FormValue("node"), r.FormValue("path")
	members := c.Roster.Members()
	i := slices.IndexFunc(members, func(m cluster.Member) bool { return m.ID == id && !m.Stale })
	switch {
	case i < 0:
		http.Error(w, "no recent report of the node", http.StatusNotFound)
	case path == targetsPath, path == declinedPath, path == sourcesPath, path == presencePath, path == takeoverPath:
		b, err := io.ReadAll(io.LimitReader(r.Body, maxResponseBytes))
		if err == nil {
			b, err = c.ask(r.Context(), members[i], path, b)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		_, _ = w.Write(b) // The peer retries on failure.
	default:
		http.Error(w, "the path cannot be relayed", http.StatusBadRequest)
	}
}

// ask is like call for bodies that are not decoded. body may be empty.
func (c *peerClient) ask(ctx context.Context, m cluster.Member, path string, body []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	client, id, uri := c.route(m, path)
	return client.Ask(ctx, id, uri, body)
}

// route returns how to reach a path of m: through the node that relays its reports, if any.
func (c *peerClient) route(m cluster.Member, path string) (client transport.JSONClient, id, uri string) {
	client = transport.JSONClient{AskPeer: c.RPC.AskPeer, MaxBytes: maxResponseBytes}
	if m.Relay == "" {
		return client, m.ID, path
	}
	return client, m.Relay, relayPath + "?" + url.Values{"node": {m.ID}, "path": {path}}.Encode()
}
