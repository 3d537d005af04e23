// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"net/http"
	"sync/atomic"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// cancelWriter replaces the response of a canceled query, unless the response has started.
// Prometheus's handlers would not name the cause, and might send a partial result or close the
// connection, which makes a load balancer repeat the query on another node.
type cancelWriter struct {
	http.ResponseWriter
	query    *querystats.Query
	encoding []string // the Content-Encoding that an outer handler applies
	started  atomic.Bool
}

var _ http.Flusher = (*cancelWriter)(nil)

func newCancelWriter(w http.ResponseWriter, query *querystats.Query) *cancelWriter {
	return &cancelWriter{ResponseWriter: w, query: query, encoding: w.Header()["Content-Encoding"]}
}

// start reports whether the handler's response is sent.
func (w *cancelWriter) start() bool {
	if !w.query.Canceled() {
		w.started.Store(true)
	}
	return w.started.Load()
}

func (w *cancelWriter) WriteHeader(code int) {
	if w.start() {
		w.ResponseWriter.WriteHeader(code)
	}
}

// Write reports no error for a discarded response, because the handler would log it.
func (w *cancelWriter) Write(p []byte) (int, error) {
	if !w.start() {
		return len(p), nil
	}
	return w.ResponseWriter.Write(p)
}

// Flush implements http.Flusher.
func (w *cancelWriter) Flush() {
	if w.start() {
		_ = http.NewResponseController(w.ResponseWriter).Flush()
	}
}

// Unwrap returns the underlying writer for http.ResponseController.
func (w *cancelWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// finish sends the error of a canceled query. It must be deferred, because remote read panics to
// abort a stream, even if that stream is still in a buffer.
func (w *cancelWriter) finish() {
	if w.start() {
		return
	}
	p := recover()
	if p != nil && p != http.ErrAbortHandler {
		panic(p)
	}
	w.Header().Del("Content-Length")
	w.Header()["Content-Encoding"] = w.encoding
	httpapi.RespondError(w.ResponseWriter, httpapi.Error{Err: readbudget.ErrCanceled, Code: readbudget.ErrCanceled.Status(), Type: "canceled"})
}
