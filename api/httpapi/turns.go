// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package httpapi

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/prometheus/promql"
	promgate "github.com/prometheus/prometheus/util/gate"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

const (
	// ListTimeout limits both the wait of a list for its turn, and the time to collect it from the
	// nodes. It equals the default timeout of a query.
	ListTimeout = 2 * time.Minute
	// blockedWriteTime is the duration after which a write is assumed to wait for the client.
	blockedWriteTime = 2 * time.Millisecond
)

// Scheduler shares the CPUs between requests and the queries of an engine.
type Scheduler struct {
	engine *query.Engine // nil if the engine has no scheduler
}

// NewScheduler returns the scheduler of engine.
func NewScheduler(engine promql.QueryEngine) Scheduler {
	own, _ := engine.(*query.Engine)
	return Scheduler{own}
}

// Schedule lets a read take turns with PromQL queries. The task is nil if the engine has no
// scheduler. read may be nil if the task never calls cpu.Block.
func (s Scheduler) Schedule(ctx context.Context, read *readbudget.Read) (context.Context, *cpu.Task) {
	if s.engine == nil {
		return ctx, nil
	}
	return s.engine.Schedule(ctx, read)
}

// InTurns wraps a handler of long lists, so that many requests cannot take the CPUs from Raft,
// scrapes and rules. The handler, including its compression, takes turns with the queries.
//
// At most n requests prepare their response at once, because Prometheus's handlers cannot yield. A
// request stops counting when it calls WriteHeader, so that slow clients do not block others.
func (s Scheduler) InTurns(n int, next http.HandlerFunc) http.HandlerFunc {
	gate := promgate.New(n)
	return func(w http.ResponseWriter, r *http.Request) {
		waiting, cancel := context.WithTimeout(r.Context(), ListTimeout)
		err := gate.Start(waiting)
		cancel()
		if err != nil {
			RespondError(w, fmt.Errorf("too many concurrent requests to this endpoint: %w", err))
			return
		}
		prepared := sync.OnceFunc(gate.Done)
		defer prepared()
		ctx, task := s.Schedule(r.Context(), readbudget.FromContext(r.Context()))
		defer task.End()
		task.Yield(ctx)
		if ctx.Err() != nil { // Prometheus's handlers would build the list for nobody.
			RespondError(w, context.Cause(ctx))
			return
		}
		next(&turnWriter{w, ctx, task, prepared}, r.WithContext(ctx))
	}
}

// turnWriter yields the CPU at each write, and holds none while the client is slow.
type turnWriter struct {
	http.ResponseWriter
	ctx      context.Context
	task     *cpu.Task // May be nil.
	prepared func()
}

func (w *turnWriter) WriteHeader(code int) {
	w.prepared()
	w.ResponseWriter.WriteHeader(code)
}

func (w *turnWriter) Write(p []byte) (int, error) {
	// Releasing the CPU at once would send the request to the end of the queue for every write.
	blocked := time.AfterFunc(blockedWriteTime, w.task.Release)
	n, err := w.ResponseWriter.Write(p)
	blocked.Stop()
	w.task.Yield(w.ctx)
	return n, err
}

// Unwrap returns the underlying writer for http.ResponseController.
func (w *turnWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// LimitConcurrency runs at most n requests at once. The others wait.
func LimitConcurrency(n int, next http.Handler) http.Handler {
	gate := promgate.New(n)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := gate.Start(r.Context()); err != nil {
			return // The client has gone away.
		}
		defer gate.Done()
		next.ServeHTTP(w, r)
	})
}
