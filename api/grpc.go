// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"context"
	"io"
	"math"
	"net/http"
	"path"
	"runtime/debug"
	"strings"
	"time"

	"github.com/klauspost/compress/snappy"
	promgate "github.com/prometheus/prometheus/util/gate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/status"

	"github.com/deucaliondb/deucalion/api/adminpb"
	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/querypb"
	"github.com/deucaliondb/deucalion/api/readgate"
	"github.com/deucaliondb/deucalion/api/storepb"
	"github.com/deucaliondb/deucalion/api/thanos"
	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// newGRPC returns a server for all gRPC services. It starts no goroutines, because it is used only
// through its ServeHTTP method.
func (a *API) newGRPC(routes http.Handler) *grpc.Server {
	s := grpc.NewServer(
		grpc.UnaryInterceptor(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (resp any, err error) {
			defer a.recoverCall(info.FullMethod, &err)
			resp, err = next(ctx, req)
			closeIfUnavailable(ctx, err)
			return resp, err
		}),
		grpc.StreamInterceptor(func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) (err error) {
			defer a.recoverCall(info.FullMethod, &err)
			call, ok := stream.Context().Value(queryCallKey{}).(queryCall)
			// Thanos pauses a stream of series while it waits for other stores.
			if ok && info.FullMethod != storepb.Store_Series_FullMethodName {
				stream = guardedStream{stream, call.disconnect}
			}
			err = next(srv, stream)
			closeIfUnavailable(stream.Context(), err)
			return err
		}),
	)
	adminpb.RegisterAdminServer(s, adminServer{admin: admin{a}})
	store := &storeServer{API: a, slots: promgate.New(cmp.Or(a.cfg.RemoteRead.Concurrency, math.MaxInt32))}
	storepb.RegisterStoreServer(s, store)
	storepb.RegisterInfoServer(s, store)
	querypb.RegisterQueryServer(s, queryServer{API: a})
	thanos.RegisterSidecar(s, a.onBehalfOfCall(routes), a.externalLabels)
	reflection.Register(s)
	return s
}

// onBehalfOfCall serves the requests of package thanos with the address and the metadata of the
// gRPC call, so that they have its consistency level and appear under its caller. The call has
// already been authorized.
func (a *API) onBehalfOfCall(routes http.Handler) http.Handler {
	return a.recoverPanics(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		call := r.Context().Value(queryCallKey{}).(queryCall).request
		r.URL.Path = a.cfg.Site.prefix() + r.URL.Path
		r.RemoteAddr, r.Header = call.RemoteAddr, call.Header.Clone()
		r.Header.Del("Accept") // The response must be uncompressed JSON.
		r.Header.Del("Accept-Encoding")
		routes.ServeHTTP(w, r)
	}))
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

// recoverCall is the gRPC equivalent of recoverPanics. It is needed because gRPC runs handlers on
// separate goroutines.
func (a *API) recoverCall(method string, err *error) {
	if p := recover(); p != nil {
		a.logger.Error("Panic while serving a gRPC call", "method", method, "err", p, "stack", string(debug.Stack()))
		*err = status.Error(codes.Internal, "internal error")
	}
}

// withGRPC routes gRPC calls to s and all other requests to next, so that both share one port, with
// or without TLS.
func (a *API) withGRPC(s *grpc.Server, next http.Handler) http.Handler {
	serve := func(w http.ResponseWriter, r *http.Request) {
		// Clear the read deadline, which would cancel a long-running call.
		_ = http.NewResponseController(w).SetReadDeadline(time.Time{})
		s.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), grpcCallerKey{}, web.SenderOf(r))))
	}
	calls := a.metrics.instrument("/prometheus.Admin", withQueryCall(serve))
	queries := a.metrics.instrument("/thanos.Query", withQueryCall(serve))
	lists := withQueryCall(serve) // The metrics count these calls under their routes in /api/v1.
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !isGRPC(r) {
			next.ServeHTTP(w, r)
			return
		}
		switch path.Dir(r.URL.Path) {
		case "/thanos.Query":
			queries(w, r)
		case "/thanos.Rules", "/thanos.Targets", "/thanos.Metadata", "/thanos.Exemplars":
			lists(w, r)
		default:
			calls(w, r)
		}
	})
}

// awaitReadable applies the readiness check of /api/v1 and a consistency level to a gRPC call.
func (a *API) awaitReadable(ctx context.Context, level readgate.Level, minIndex uint64) error {
	err := a.gate.CheckServing()
	if err == nil {
		err = a.gate.AwaitConsistency(ctx, level, minIndex)
	}
	if err != nil {
		return status.Error(codes.Unavailable, err.Error())
	}
	return nil
}

func isGRPC(r *http.Request) bool {
	return r.ProtoMajor == 2 && strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc")
}

// Register the compressor that Thanos Query uses with --grpc-compression=snappy. gRPC's compressor
// registry is global.
func init() { encoding.RegisterCompressor(grpcSnappy{}) }

type grpcSnappy struct{}

func (grpcSnappy) Name() string { return "snappy" }

func (grpcSnappy) Compress(w io.Writer) (io.WriteCloser, error) {
	return snappy.NewBufferedWriter(w), nil
}

func (grpcSnappy) Decompress(r io.Reader) (io.Reader, error) { return snappy.NewReader(r), nil }
