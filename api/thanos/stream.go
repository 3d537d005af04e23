// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package thanos

import (
	"context"
	"net/http"
	"time"

	"github.com/prometheus/prometheus/util/httputil"
	"google.golang.org/grpc"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/storepb"
	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// queryCall is the HTTP side of a call, which gRPC hides from its handlers.
type queryCall struct {
	request    *http.Request
	caller     querystats.Caller
	disconnect func()
}

type queryCallKey struct{}

// WithCall adds a queryCall to the context, and the client's address for the query log.
func WithCall(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx := httputil.ContextFromRequest(httputil.ContextWithPath(r.Context(), r.URL.Path), r)
		guard := httpapi.NewStallGuard(ctx, w)
		defer guard.Close()
		call := queryCall{request: r.Clone(ctx), caller: web.SenderOf(r), disconnect: guard.Disconnect}
		next(w, r.WithContext(context.WithValue(ctx, queryCallKey{}, call)))
	}
}

// OnBehalfOfCall serves the requests of RegisterSidecar with the address and the metadata of the
// gRPC call, so that they have its consistency level and appear under its caller. The call has
// already been authorized. prefix is the prefix of all routes.
func OnBehalfOfCall(prefix string, routes http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		call := r.Context().Value(queryCallKey{}).(queryCall).request
		r.URL.Path = prefix + r.URL.Path
		r.RemoteAddr, r.Header = call.RemoteAddr, call.Header.Clone()
		r.Header.Del("Accept") // The response must be uncompressed JSON.
		r.Header.Del("Accept-Encoding")
		routes.ServeHTTP(w, r)
	})
}

// GuardStream returns stream, the response of a call of method, with a limit on stalls of its client.
func GuardStream(stream grpc.ServerStream, method string) grpc.ServerStream {
	call, ok := stream.Context().Value(queryCallKey{}).(queryCall)
	// Thanos pauses a stream of series while it waits for other stores.
	if !ok || method == storepb.Store_Series_FullMethodName {
		return stream
	}
	return guardedStream{stream, call.disconnect}
}

// guardedStream disconnects a client that has stalled.
type guardedStream struct {
	grpc.ServerStream
	disconnect func()
}

func (s guardedStream) SendMsg(m any) error {
	timer := time.AfterFunc(httpapi.StallTimeout, s.disconnect)
	defer timer.Stop()
	return s.ServerStream.SendMsg(m)
}

// abortGrace is the time in which a client that keeps reading gets the status of its aborted read.
const abortGrace = 100 * time.Millisecond

// readStream is the response of a read. It reports the waits for the client to the read.
type readStream[M any] struct {
	grpc.ServerStreamingServer[M]
	read *readbudget.Read
}

// newReadStream returns out as the response of the read in ctx. Until stop is called, an abort of
// the read disconnects the client, because nothing else ends a blocked Send.
func newReadStream[M any](ctx context.Context, out grpc.ServerStreamingServer[M]) (_ grpc.ServerStreamingServer[M], stop func()) {
	call := ctx.Value(queryCallKey{}).(queryCall)
	stopped := make(chan struct{})
	stopWatching := context.AfterFunc(ctx, func() {
		select {
		case <-stopped:
		case <-time.After(abortGrace):
			call.disconnect()
		}
	})
	return readStream[M]{out, readbudget.FromContext(ctx)}, func() {
		stopWatching()
		close(stopped)
	}
}

func (s readStream[M]) Send(m *M) error {
	s.read.BeginWrite()
	defer s.read.EndWrite()
	return s.ServerStreamingServer.Send(m)
}
