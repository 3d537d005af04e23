// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"net"
	"net/http"
)

// DialFunc is the type of net.Dialer.DialContext.
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// trackedRequest describes the HTTP request that has caused a dial.
type trackedRequest struct {
	ctx        context.Context
	unixSocket string
}

// requestKey is the context key of a trackedRequest.
type requestKey struct{}

// TrackRequests lets the dialer of DropAbandoned see when a request through next ends. net/http
// passes only the values of the request's context to a dialer. If unixSocket is not empty, the dialer
// connects to that path, and next must not be used for any other destination.
func TrackRequests(next http.RoundTripper, unixSocket string) http.RoundTripper {
	return trackingTransport{next, unixSocket}
}

type trackingTransport struct {
	next       http.RoundTripper
	unixSocket string
}

func (t trackingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx := req.Context()
	return t.next.RoundTrip(req.WithContext(context.WithValue(ctx, requestKey{}, trackedRequest{ctx, t.unixSocket})))
}

// DropAbandoned returns a dialer that leaves nothing behind of the requests that time out during a
// network fault. When the fault ends, the server would otherwise get all of them at once, and their
// dials would become unused connections, which block a server that handles one at a time.
func DropAbandoned(dial DialFunc) DialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		request, tracked := ctx.Value(requestKey{}).(trackedRequest)
		if tracked {
			defer context.AfterFunc(request.ctx, cancel)()
		}
		if request.unixSocket != "" {
			network, address = "unix", request.unixSocket
		}
		conn, err := dial(ctx, network, address)
		if err != nil && tracked && request.ctx.Err() != nil {
			return nil, request.ctx.Err() // A timeout must not look like a cancellation.
		}
		if err != nil {
			return nil, err
		}
		s, ok := socketOf(conn)
		if !ok {
			return conn, nil
		}
		return discardingConn{s}, nil
	}
}

// discardingConn keeps the kernel from retransmitting its data after Close.
type discardingConn struct{ Socket }

// Close resets only a connection with overdue data, because some servers log each reset.
func (c discardingConn) Close() error {
	_, overdue, err := c.Delivery()
	if err == nil && overdue {
		_ = c.SetLinger(0) // If this fails, the data is delivered late.
	}
	return c.Socket.Close()
}
