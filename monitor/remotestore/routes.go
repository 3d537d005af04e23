// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/klauspost/compress/snappy"
	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"github.com/prometheus/prometheus/storage/remote"

	"github.com/deucaliondb/deucalion/internal/attribute"
)

const (
	// relayMargin is the time for the transfer between the nodes, on top of the peer's timeout.
	relayMargin = 5 * time.Second
	// maxRelayResponse limits an encoded relayResponse.
	maxRelayResponse = 64 << 10
)

var errPeerBusy = errors.New("too many relayed requests in flight")

// endpointRoutes implements routes with the endpoint's own client and the relays of the peers.
type endpointRoutes struct {
	endpoint *endpoint
	cluster  Cluster // May be nil.
}

func (e endpointRoutes) peers() (ids []string) {
	if e.cluster == nil {
		return nil
	}
	reports := e.cluster.Reports()
	for _, id := range e.cluster.Servers() {
		r := attribute.Lookup(endpointsAttribute, reports, id)
		// A node that does not report its endpoints may be restarting.
		if _, has := findEndpoint(r.Value, e.endpoint.id); id != e.cluster.ID() && (has || r.State != attribute.Present) {
			ids = append(ids, id)
		}
	}
	return ids
}

func (e endpointRoutes) send(ctx context.Context, route string, req []byte, attempt int) result {
	if route == direct {
		return classify(e.endpoint.client.Load().Store(ctx, req, attempt))
	}
	// Prometheus's client builds the request and interprets the response, so that protocol headers,
	// statistics and Retry-After work as on the direct route.
	var relayErr error
	client := *e.endpoint.bareClient
	client.Client = &http.Client{Transport: roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		var resp relayResponse
		if resp, relayErr = e.relay(ctx, route, r); relayErr != nil {
			return nil, fmt.Errorf("relay through node %s: %w", route, relayErr)
		}
		if resp.Err != "" {
			return nil, fmt.Errorf("sent by node %s: %s", route, resp.Err)
		}
		return &http.Response{
			StatusCode: resp.Status, Status: fmt.Sprintf("%d %s", resp.Status, http.StatusText(resp.Status)),
			Header: resp.Header, Body: io.NopCloser(strings.NewReader(resp.Body)),
		}, nil
	})}
	res := classify(client.Store(ctx, req, attempt))
	if errors.Is(relayErr, errPeerBusy) {
		res.outcome = busy
	} else if relayErr != nil {
		res.outcome = unavailable
	}
	return res
}

// relay asks a peer to send r to the endpoint.
func (e endpointRoutes) relay(ctx context.Context, peer string, r *http.Request) (out relayResponse, err error) {
	theirs, ok := findEndpoint(attribute.Lookup(endpointsAttribute, e.cluster.Reports(), peer).Value, e.endpoint.id)
	if !ok {
		return out, errors.New("the node is unreachable or does not report this endpoint")
	}
	ctx, cancel := context.WithTimeout(ctx, theirs.Timeout+relayMargin)
	defer cancel()
	header := copyHeaders(r.Header, requestHeaders)
	header.Set(headerRelaySize, fmt.Sprint(r.ContentLength))
	resp, err := e.cluster.AskPeer(ctx, peer, http.MethodPost, relayPath+e.endpoint.id, header, r.Body)
	if err != nil {
		return out, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		err = json.NewDecoder(io.LimitReader(resp.Body, maxRelayResponse)).Decode(&out)
		return out, err
	case http.StatusTooManyRequests:
		return out, errPeerBusy
	}
	return out, fmt.Errorf("the node responded with %s", resp.Status)
}

func (e endpointRoutes) probe(ctx context.Context) result {
	var empty []byte
	if e.endpoint.config.ProtobufMessage == remoteapi.WriteV2MessageType {
		empty, _ = (&writev2.Request{Symbols: []string{""}}).Marshal() // Cannot fail.
	}
	return e.send(ctx, direct, snappy.Encode(nil, empty), 0)
}

type roundTripperFunc func(*http.Request) (*http.Response, error)

func (f roundTripperFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// routedClient is a remote.WriteClient that sends through a router.
type routedClient struct {
	remote.WriteClient // Provides the name and the URL.
	router             *router
}

func (c routedClient) Store(ctx context.Context, req []byte, attempt int) (remote.WriteResponseStats, error) {
	return c.router.store(ctx, req, attempt)
}
