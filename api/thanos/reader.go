// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package thanos

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net/http"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	promgate "github.com/prometheus/prometheus/util/gate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/querypb"
	"github.com/deucaliondb/deucalion/api/readgate"
	"github.com/deucaliondb/deucalion/api/storepb"
	"github.com/deucaliondb/deucalion/query/usage"
	"github.com/deucaliondb/deucalion/storage/gaps"
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// Config holds the dependencies of the Store and Query APIs.
type Config struct {
	// Source is the storage that queries read.
	Source storage.SampleAndChunkQueryable
	// Exact returns every sample exactly as stored. It must not refuse a range with gaps, because the
	// Store API warns of the Gaps instead.
	Exact storage.SampleAndChunkQueryable
	Gaps  *gaps.List
	// Oldest returns the time of the oldest sample, in milliseconds.
	Oldest         func() int64
	ExternalLabels func() labels.Labels
	Engine         promql.QueryEngine
	LookbackDelta  time.Duration

	Gate *readgate.Gate
	// RefuseDenied returns the error for a query that a deny rule refuses, or nil.
	RefuseDenied func(r *http.Request, kind, text string) error
	Budget       *readbudget.Budget
	Scheduler    httpapi.Scheduler
	// Concurrency limits the concurrent reads of the Store API. 0 means no limit.
	Concurrency int
	// Queries and Usage record the reads. They may be nil.
	Queries *querystats.Recorder
	Usage   *usage.Tracker
}

// RegisterReaders adds the Store, Info and Query services to r, whose calls must pass through
// WithCall.
func RegisterReaders(r grpc.ServiceRegistrar, cfg Config) {
	store := &storeServer{reader: reader{cfg}, slots: promgate.New(cmp.Or(cfg.Concurrency, math.MaxInt32))}
	storepb.RegisterStoreServer(r, store)
	storepb.RegisterInfoServer(r, store)
	querypb.RegisterQueryServer(r, queryServer{reader: reader{cfg}})
}

// reader has the steps that the Store and Query APIs share.
type reader struct{ cfg Config }

// awaitReadable applies the readiness check of /api/v1 and a consistency level to a gRPC call.
func (s reader) awaitReadable(ctx context.Context, level readgate.Level, minIndex uint64) error {
	err := s.cfg.Gate.CheckServing()
	if err == nil {
		err = s.cfg.Gate.AwaitConsistency(ctx, level, minIndex)
	}
	if err != nil {
		return status.Error(codes.Unavailable, err.Error())
	}
	return nil
}

// recordCall lists a gRPC call as an active query. The caller must end the query.
func (s reader) recordCall(ctx context.Context, method, text string, span querystats.Range, read *readbudget.Read) (context.Context, *querystats.Query) {
	caller := ctx.Value(queryCallKey{}).(queryCall).caller
	subject := querystats.Subject{Kind: method, Query: text}
	return s.cfg.Queries.Begin(ctx, querystats.Request{Subject: subject, Range: span, Caller: caller}, read)
}

// admissionStatus converts an admission error to a gRPC status whose code indicates whether a retry
// on another node may succeed. Other errors are returned unchanged.
func admissionStatus(err error) error {
	var rejection *readbudget.Error
	switch {
	case !errors.As(err, &rejection):
		return err
	case rejection == readbudget.ErrCanceled:
		return status.Error(codes.Canceled, rejection.Error())
	case rejection.Status() == http.StatusServiceUnavailable:
		return status.Error(codes.Unavailable, rejection.Error())
	}
	return status.Error(codes.ResourceExhausted, rejection.Error())
}
