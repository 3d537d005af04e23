// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"log/slog"
	"net/http"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// admission applies the deny rules and the memory budget to reads, and lists them as active queries.
type admission struct {
	fsm       *fsm.FSM
	budget    *readbudget.Budget
	queries   *querystats.Recorder // may be nil
	scheduler httpapi.Scheduler
	access    *accessControl
	logger    *slog.Logger
}

// wrap runs each request as a readbudget.Read, which holds its memory reservation until
// the response has been sent. text returns the query or selectors of the request.
func (a *admission) wrap(kind string, text func(*http.Request) string, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		query := text(r)
		if err := a.refuseDenied(r, kind, query); err != nil {
			httpapi.RespondError(w, err)
			return
		}
		ctx, read := a.budget.Begin(r.Context(), kind, query)
		defer read.End()
		if rejection := read.Refusal(); rejection != nil {
			httpapi.RespondError(w, rejection)
			return
		}
		ctx, recorded := a.recordRequest(ctx, r, kind, query, read)
		defer recorded.End()
		guard := httpapi.NewReadGuard(ctx, w, httpapi.ReadOptions{
			MayPause:      kind == remoteReadRoute, // Prometheus opens all streams of a query before it reads one.
			ReportsCancel: kind == exportRoute,     // Otherwise its client would resume.
		})
		defer guard.Close()
		response := newCancelWriter(guard, recorded)
		defer response.finish()
		defer a.abortOnPanic(r, response)
		var task *cpu.Task
		if slices.Contains(labelRoutes, strings.TrimPrefix(kind, "/api/v1")) {
			ctx, task = a.scheduler.Schedule(ctx, read)
			defer task.End()
		}
		next(&admissionStatusWriter{response, read, task}, r.WithContext(ctx))
	}
}

// abortOnPanic breaks the connection after a panic in the middle of a response, which would
// otherwise end properly and could look complete. It must be deferred directly.
func (a *admission) abortOnPanic(r *http.Request, response *cancelWriter) {
	if !response.started.Load() {
		return
	}
	p := recover()
	if p == nil {
		return
	}
	if p != http.ErrAbortHandler {
		logPanic(a.logger, r, p)
	}
	panic(http.ErrAbortHandler)
}

// admissionStatusWriter replaces a 500 status with that of the admission error if the read was
// aborted. Prometheus's handlers report errors that they do not recognize as 500.
type admissionStatusWriter struct {
	http.ResponseWriter
	read *readbudget.Read
	task *cpu.Task // May be nil.
}

var _ http.Flusher = (*admissionStatusWriter)(nil)

// Write first gives up everything but the read's memory, because the client may be slow. A series
// call that has stopped at its limit still has the turn.
func (w *admissionStatusWriter) Write(p []byte) (int, error) {
	if w.task != nil {
		w.task.Release()
		w.read.ReleaseTurn()
	}
	return w.ResponseWriter.Write(p)
}

func (w *admissionStatusWriter) WriteHeader(code int) {
	if code == http.StatusInternalServerError || code == http.StatusServiceUnavailable {
		rejection := w.read.Refusal()
		if rejection != nil && code == http.StatusInternalServerError {
			code = rejection.Status()
		}
		if rejection != nil && rejection.Unavailable() { // Another node may reach the data.
			w.Header().Set("Retry-After", "1")
		}
	}
	w.ResponseWriter.WriteHeader(code)
}

// Flush implements http.Flusher, which remote read requires.
func (w *admissionStatusWriter) Flush() { _ = http.NewResponseController(w.ResponseWriter).Flush() }

// Unwrap returns the underlying writer for http.ResponseController.
func (w *admissionStatusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// refuseDenied returns the error for a read that a deny rule refuses, or nil. Load balancers retry
// no 422, and Prometheus's clients show its text.
func (a *admission) refuseDenied(r *http.Request, kind, text string) error {
	rules := a.fsm.DenyRules()
	if len(rules.Rules) == 0 {
		return nil
	}
	if kind == cardinalityRoute && a.access.isOperator(r) {
		text = "" // Operators examine an offender with it. Other users could list its series.
	}
	rule := rules.MatchQuery(kind, text, web.SenderOf(r).Dashboard)
	if rule == nil {
		return nil
	}
	return httpapi.Error{Err: rule.Refuse(), Code: http.StatusUnprocessableEntity, Type: "denied"}
}
