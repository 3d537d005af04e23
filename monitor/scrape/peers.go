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
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/internal/logging"
)

const (
	// peerTimeout limits one request to a peer.
	peerTimeout = 2 * time.Second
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

// infallible returns respond as the handler of a call.
func infallible[Q, A any](respond func(Q) A) func(context.Context, Q) (A, error) {
	return func(_ context.Context, request Q) (A, error) { return respond(request), nil }
}

// callPeer makes a call to m.
func callPeer[Q, A any](ctx context.Context, c *peerClient, m cluster.Member, call transport.HTTPCall[Q, A], request Q) (A, error) {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	return call.Do(ctx, c.route(m), m.ID, request)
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

// relayedPaths lists the paths that protocol.ScrapeRelayPath passes on.
var relayedPaths = []string{
	protocol.ScrapeTargetsPath, protocol.ScrapeDeclinedPath, protocol.ScrapeSourcesPath,
	protocol.ScrapePresenceCall.Path(), protocol.ScrapeTakeoverCall.Path(),
}

// ServeHTTP serves protocol.ScrapeRelayPath. It relays only to a node that it reaches directly, so
// that two nodes cannot pass a request back and forth.
func (c *peerClient) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	id, path := r.FormValue("node"), r.FormValue("path")
	members := c.Roster.Members()
	i := slices.IndexFunc(members, func(m cluster.Member) bool { return m.ID == id && !m.Stale })
	switch {
	case i < 0:
		http.Error(w, "no recent report of the node", http.StatusNotFound)
	case slices.Contains(relayedPaths, path):
		b, err := io.ReadAll(io.LimitReader(r.Body, protocol.MaxScrapeMessageBytes))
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

// ask is like callPeer for bodies that are not decoded. body may be empty.
func (c *peerClient) ask(ctx context.Context, m cluster.Member, path string, body []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	return transport.Ask(ctx, c.route(m), m.ID, path, body, protocol.MaxScrapeMessageBytes)
}

// route returns how to reach m: through the node that relays its reports, if any.
func (c *peerClient) route(m cluster.Member) transport.PeerAsker {
	if m.Relay == "" {
		return c.RPC
	}
	return relayedRPC{c.RPC, m.Relay}
}

// relayedRPC sends each request through the node via.
type relayedRPC struct {
	rpc transport.PeerAsker
	via string
}

func (r relayedRPC) AskPeer(ctx context.Context, node, method, path string, header http.Header, body io.Reader) (*http.Response, error) {
	query := url.Values{"node": {node}, "path": {path}}
	return r.rpc.AskPeer(ctx, r.via, method, protocol.ScrapeRelayPath+"?"+query.Encode(), header, body)
}
