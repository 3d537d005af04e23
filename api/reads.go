// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"context"
	"net/http"
	"strings"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/query/admission"
	"github.com/deucaliondb/deucalion/internal/query/split"
)

// read is the middleware of all reads of what is stored.
func (a *API) read(kind string, next http.HandlerFunc) http.HandlerFunc {
	return a.whenReady(a.consistent(a.counted(kind, asked, next)))
}

// counted is the middleware of all reads that keep what they find in memory: each is under way from here on until its answer is sent. text
// tells what it asks for.
func (a *API) counted(kind string, text func(*http.Request) string, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, read := a.cfg.Budget.Begin(r.Context(), kind, text(r))
		defer read.End()
		if why := read.Refusal(); why != nil {
			respondError(w, why)
			return
		}
		if form(r).Get("stats") != "" {
			ctx = split.Whole(ctx)
		}
		next(&refusal{w, read}, r.WithContext(ctx))
	}
}

// asked is the query or the selectors of a read.
func asked(r *http.Request) string {
	f := form(r)
	return cmp.Or(f.Get("query"), strings.Join(f["match[]"], " "))
}

// refusal answers with the status of the reason for which a read was ended, where a handler of the library knows no better than 500.
type refusal struct {
	http.ResponseWriter
	read *admission.Read
}

func (w *refusal) WriteHeader(code int) {
	if code == http.StatusInternalServerError {
		if why := w.read.Refusal(); why != nil {
			code = why.Status()
		}
	}
	w.ResponseWriter.WriteHeader(code)
}

// Flush implements http.Flusher, which remote read asks for.
func (w *refusal) Flush() { _ = http.NewResponseController(w.ResponseWriter).Flush() }

// Unwrap lets http.ResponseController through.
func (w *refusal) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// exemplarJSON is what an exemplar takes while it becomes JSON, beside its labels.
const exemplarJSON = 512

// chargedExemplars charges for the exemplars that a read finds: they are in memory, but not as JSON.
type chargedExemplars struct{ storage.ExemplarQueryable }

func (e chargedExemplars) ExemplarQuerier(ctx context.Context) (storage.ExemplarQuerier, error) {
	q, err := e.ExemplarQueryable.ExemplarQuerier(ctx)
	return exemplarQuerier{q, ctx}, err
}

type exemplarQuerier struct {
	storage.ExemplarQuerier
	ctx context.Context
}

func (q exemplarQuerier) Select(start, end int64, matchers ...[]*labels.Matcher) ([]exemplar.QueryResult, error) {
	found, err := q.ExemplarQuerier.Select(start, end, matchers...)
	if err != nil {
		return nil, err
	}
	var bytes int64
	for _, s := range found {
		bytes += 4 * int64(s.SeriesLabels.ByteSize())
		for _, e := range s.Exemplars {
			bytes += exemplarJSON + 4*int64(e.Labels.ByteSize())
		}
	}
	return found, admission.Take(q.ctx, bytes)
}
