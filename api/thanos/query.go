// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package thanos

import (
	"cmp"
	"context"
	"errors"
	"math"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/deucaliondb/deucalion/api/querypb"
	"github.com/deucaliondb/deucalion/api/readgate"
	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/query/syntax"
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

const (
	// maxQuerySteps allows a year at one step per minute. The 11,000 of /api/v1 would be too few,
	// because Thanos sends the inner expression of a subquery as a range query.
	maxQuerySteps = 600_000
	// maxReplicaLabels bounds the work for each selected series.
	maxReplicaLabels = 64
)

// queryServer implements the Thanos Query API, through which Thanos Query in distributed mode lets
// each cluster evaluate its part of a query.
//
// Info annotations are not sent, because Thanos would show them as warnings. Statistics omit the
// steps that came from the result cache. The calls appear in prometheus_http_* under
// handler="/thanos.Query", with code 200 even after an error, as all gRPC calls do.
type queryServer struct {
	querypb.UnimplementedQueryServer
	reader
}

type queryStream = grpc.ServerStreamingServer[querypb.QueryResponse]

// queryRequest has the fields that instant and range queries share.
type queryRequest interface {
	GetQuery() string
	GetTimeoutSeconds() int64
	GetLookbackDeltaSeconds() int64
	GetEnableDedup() bool
	GetReplicaLabels() []string
	GetStoreMatchers() [][]byte
	GetShardInfo() []byte
	GetResponseBatchSize() int64
}

// Query evaluates an instant query.
func (s queryServer) Query(r *querypb.QueryRequest, out queryStream) error {
	if !fitsDuration(r.GetTimeSeconds()) {
		return status.Error(codes.InvalidArgument, "time is out of range")
	}
	at := r.GetTimeSeconds() * 1000
	return s.serve(r, querystats.Range{Start: at, End: at}, out, func(ctx context.Context, v *externalView, o promql.QueryOpts) (promql.Query, error) {
		return s.cfg.Usage.Engine(s.cfg.Engine).NewInstantQuery(ctx, v, o, r.GetQuery(), time.Unix(r.GetTimeSeconds(), 0))
	})
}

// QueryRange evaluates a range query.
func (s queryServer) QueryRange(r *querypb.QueryRangeRequest, out queryStream) error {
	start, end, step := r.GetStartTimeSeconds(), r.GetEndTimeSeconds(), r.GetIntervalSeconds()
	switch {
	case !fitsDuration(start), !fitsDuration(end), !fitsDuration(end - start), !fitsDuration(step):
		return status.Error(codes.InvalidArgument, "start, end or step is out of range")
	case end < start:
		return status.Error(codes.InvalidArgument, "end must not be before start")
	case step <= 0:
		return status.Error(codes.InvalidArgument, "step must be at least one second")
	case (end-start)/step >= maxQuerySteps:
		return status.Errorf(codes.InvalidArgument, "query has more than %d steps: use a larger step", maxQuerySteps)
	}
	span := querystats.Range{Start: start * 1000, End: end * 1000, Step: step * 1000}
	return s.serve(r, span, out, func(ctx context.Context, v *externalView, o promql.QueryOpts) (promql.Query, error) {
		return s.cfg.Usage.Engine(s.cfg.Engine).NewRangeQuery(ctx, v, o, r.GetQuery(), time.Unix(start, 0), time.Unix(end, 0), time.Duration(step)*time.Second)
	})
}

// fitsDuration reports whether seconds can be converted to nanoseconds, as the engine does.
func fitsDuration(seconds int64) bool {
	const limit = math.MaxInt64 / int64(time.Second)
	return -limit <= seconds && seconds <= limit
}

// viewFor validates r and returns the series that it queries.
func (s queryServer) viewFor(r queryRequest) (*externalView, error) {
	if err := syntax.CheckExpansion(r.GetQuery()); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	var replicaLabels []string
	if r.GetEnableDedup() {
		replicaLabels = r.GetReplicaLabels()
	}
	view := newView(s.cfg.Source, s.cfg.ExternalLabels(), replicaLabels)
	timeout, lookback := r.GetTimeoutSeconds(), r.GetLookbackDeltaSeconds()
	switch {
	case len(r.GetStoreMatchers()) > 0, len(r.GetShardInfo()) > 0:
		// Store matchers choose among the stores behind a Thanos Query, and a cluster has none.
		// Vertical sharding divides a query by series, as the shards already do.
		return nil, status.Error(codes.Unimplemented, "store matchers and vertical query sharding are not supported")
	case min(timeout, lookback) < 0, !fitsDuration(max(timeout, lookback)):
		return nil, status.Error(codes.InvalidArgument, "timeout or lookback delta is out of range")
	case len(replicaLabels) > maxReplicaLabels:
		return nil, status.Errorf(codes.InvalidArgument, "query has more than %d replica labels", maxReplicaLabels)
	case !view.addsLabels():
		return nil, status.Error(codes.FailedPrecondition, "this cluster has no external label that is not a replica label, "+
			"so Thanos would keep the result of only one shard: set a unique label in global.external_labels, and omit it from --query.replica-label")
	}
	return view, nil
}

// serve admits, evaluates and responds to the query that newQuery creates.
func (s queryServer) serve(
	r queryRequest, span querystats.Range, out queryStream,
	newQuery func(context.Context, *externalView, promql.QueryOpts) (promql.Query, error),
) error {
	ctx := out.Context()
	call := ctx.Value(queryCallKey{}).(queryCall)
	level, minIndex, err := s.cfg.Gate.ParseConsistency(call.request)
	if err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	if timeout := r.GetTimeoutSeconds(); timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(timeout)*time.Second)
		defer cancel()
	}
	if err := s.awaitReadable(ctx, level, minIndex); err != nil {
		return err
	}
	if span.Step == 0 && s.cfg.Gate.IsImposed(call.request, level) && s.cfg.Gate.OutageWarning() != "" {
		ctx = readgate.WithFallback(ctx)
	}
	if err := s.cfg.RefuseDenied(call.request, call.request.URL.Path, r.GetQuery()); err != nil {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	view, err := s.viewFor(r)
	if err != nil {
		return err
	}
	ctx, read := s.cfg.Budget.Begin(ctx, call.request.URL.Path, r.GetQuery())
	defer read.End()
	if rejection := read.Refusal(); rejection != nil {
		return admissionStatus(rejection)
	}
	ctx, recorded := s.recordCall(ctx, call.request.URL.Path, r.GetQuery(), span, read)
	defer recorded.End()
	lookback := time.Duration(r.GetLookbackDeltaSeconds()) * time.Second
	qry, err := newQuery(ctx, view, promql.NewPrometheusQueryOpts(false, lookback, nil))
	if err != nil {
		return queryStatus(cmp.Or(read.Err(), err), codes.InvalidArgument)
	}
	defer qry.Close()
	expr := qry.Statement().(*parser.EvalStmt).Expr
	if t := expr.Type(); t != parser.ValueTypeVector && t != parser.ValueTypeScalar {
		return status.Errorf(codes.InvalidArgument, "the Thanos Query API cannot return a %s: use --query.mode=local", parser.DocumentedType(t))
	}
	postponed := view.postpone(expr)
	result := qry.Exec(query.WithCacheable(ctx))
	if result.Err != nil {
		return queryStatus(result.Err, codes.Aborted)
	}
	// The result's memory stays reserved while it is sent, so a slow client must not delay an abort.
	out, stop := newReadStream(ctx, out)
	defer stop()
	response := queryResponse{out: out, batchSize: r.GetResponseBatchSize(), postponed: postponed}
	return response.sendResult(qry, result)
}

// queryStatus converts an error of the engine to a gRPC status, by default with the given code.
func queryStatus(err error, code codes.Code) error {
	switch {
	case errors.As(err, new(*readbudget.Error)):
		return admissionStatus(err)
	case errors.As(err, new(readgate.MissedError)):
		code = codes.Unavailable
	case errors.As(err, new(promql.ErrQueryTimeout)), errors.Is(err, context.DeadlineExceeded):
		code = codes.DeadlineExceeded
	case errors.As(err, new(promql.ErrTooManySamples)):
		code = codes.ResourceExhausted
	}
	return status.Error(code, err.Error())
}
