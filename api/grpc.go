// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"io"
	"net/http"
	"path"
	"runtime/debug"
	"strings"
	"time"

	"github.com/klauspost/compress/snappy"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/status"

	"github.com/deucaliondb/deucalion/api/thanos"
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
			stream = thanos.GuardStream(stream, info.FullMethod)
			err = next(srv, stream)
			closeIfUnavailable(stream.Context(), err)
			return err
		}),
	)
	a.admin.RegisterGRPC(s)
	thanos.RegisterReaders(s, thanos.Config{
		Source:         a.cfg.Source,
		Exact:          a.withGaps,
		Gaps:           a.cfg.Gaps,
		Oldest:         a.cfg.Oldest,
		ExternalLabels: a.externalLabels,
		Engine:         a.cfg.Engine,
		LookbackDelta:  a.cfg.LookbackDelta,
		Gate:           a.gate,
		RefuseDenied:   a.admission.refuseDenied,
		Budget:         a.cfg.Budget,
		Scheduler:      a.scheduler,
		Concurrency:    a.cfg.RemoteRead.Concurrency,
		Queries:        a.cfg.Queries,
		Usage:          a.cfg.Usage,
	})
	thanos.RegisterSidecar(s, a.recoverPanics(thanos.OnBehalfOfCall(a.site.prefix(), routes)), a.externalLabels)
	reflection.Register(s)
	return s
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
		s.ServeHTTP(w, r)
	}
	calls := a.metrics.instrument("/prometheus.Admin", thanos.WithCall(serve))
	queries := a.metrics.instrument("/thanos.Query", thanos.WithCall(serve))
	lists := thanos.WithCall(serve) // The metrics count these calls under their routes in /api/v1.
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
