// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import "net/http"

const (
	// headerRetryStatus has the status that a load balancer retries, 502 or 503. Prometheus reports a
	// query's own timeout as 503 too, and that query must not be repeated on every node.
	headerRetryStatus = "X-Deucalion-Retry-Status"
	// headerStatus has the status that the load balancer must restore for its client.
	headerStatus = "X-Deucalion-Status"
)

// withUnavailable handles the responses after which another node may do better: those with status
// 503 and Retry-After. It closes their connection, so that a load balancer which moves only new
// connections can choose again. If a load balancer asks for it, only they get the status that it
// retries.
func withUnavailable(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(&unavailableWriter{w, r.Header.Get(headerRetryStatus)}, r)
	})
}

type unavailableWriter struct {
	http.ResponseWriter
	retryStatus string
}

var _ http.Flusher = (*unavailableWriter)(nil)

func (w *unavailableWriter) WriteHeader(code int) {
	if code != http.StatusServiceUnavailable {
		w.ResponseWriter.WriteHeader(code)
		return
	}
	worthRetry := w.Header().Get("Retry-After") != ""
	if worthRetry {
		w.Header().Set("Connection", "close")
	}
	switch {
	case worthRetry && w.retryStatus == "502":
		code = http.StatusBadGateway
	case !worthRetry && w.retryStatus == "503":
		code = http.StatusGatewayTimeout
	}
	if code != http.StatusServiceUnavailable {
		w.Header().Set(headerStatus, "503")
	}
	w.ResponseWriter.WriteHeader(code)
}

func (w *unavailableWriter) Flush() {
	_ = http.NewResponseController(w.ResponseWriter).Flush() // The next Write returns the same error.
}

// Unwrap gives http.ResponseController access to the underlying writer.
func (w *unavailableWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
