// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package progress

// The code in http*.go carries the progress of a long HTTP call from the server to the client. The
// reports also keep proxies from closing the connection as idle.
//
// A client asks for reports with the request header X-Deucalion-Progress. If the handler responds
// within five seconds, nothing changes. Otherwise the server sends the status 200 with a content type
// of its own, and a line of JSON every two seconds. The last line has the real status and headers,
// and the real body follows it. Informational responses would be simpler, but nginx takes the first
// of them for the final response.

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

const (
	requestHeader = "X-Deucalion-Progress"
	contentType   = "application/vnd.deucalion.progress"

	firstReport    = 5 * time.Second
	reportInterval = 2 * time.Second
	// reportBytes is the length to which a report is padded. A proxy that buffers responses passes
	// on only full buffers, and short reports would take longer than silenceTimeout to fill one.
	reportBytes = 4 << 10
)

// line is a report or, if it has a Code, the head of the real response.
type line struct {
	Progress Status      `json:"progress,omitzero"`
	Code     int         `json:"code,omitempty"`
	Header   http.Header `json:"header,omitempty"`
}

// Handler reports the progress of next to the clients that ask for it. If readsBody is set, reports
// begin only when next has read the request body, because an HTTP/1 proxy stops sending it once the
// response has begun.
func Handler(next http.HandlerFunc, readsBody bool) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(requestHeader) == "" {
			next(w, r)
			return
		}
		ctx, tracker := Track(r.Context())
		r = r.WithContext(ctx)
		body := &requestBody{ReadCloser: r.Body}
		body.pending.Store(readsBody && r.ContentLength != 0)
		r.Body = body
		out := &writer{conn: w, header: w.Header().Clone()}
		done := make(chan struct{})
		var reporter sync.WaitGroup
		reporter.Go(func() {
			for wait := firstReport; ; wait = reportInterval {
				select {
				case <-done:
					return
				case <-time.After(wait):
				}
				if !body.pending.Load() {
					out.report(tracker.Status())
				}
			}
		})
		defer reporter.Wait()
		defer close(done)
		next(out, r)
		out.WriteHeader(http.StatusOK) // For a handler that has written nothing.
	}
}

// requestBody records when the end of a body has been read.
type requestBody struct {
	io.ReadCloser
	pending atomic.Bool
}

func (b *requestBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF {
		b.pending.Store(false)
	}
	return n, err
}

// writer is the handler's side of the response.
type writer struct {
	conn   http.ResponseWriter
	header http.Header

	mu        sync.Mutex
	reporting bool // The response has begun with a report.
	responded bool // The handler has written its status, so there are no more reports.
}

func (w *writer) report(status Status) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.responded {
		return
	}
	if !w.reporting {
		w.reporting = true
		w.conn.Header().Set("Content-Type", contentType)
		w.conn.Header().Set("X-Accel-Buffering", "no") // For an nginx that buffers responses.
	}
	text, _ := json.Marshal(line{Progress: status}) // It has only strings and integers.
	// If the client is gone, the context of the request ends.
	_, _ = fmt.Fprintf(w.conn, "%-*s\n", reportBytes-1, text)
	_ = http.NewResponseController(w.conn).Flush()
}

func (w *writer) Header() http.Header { return w.header }

func (w *writer) WriteHeader(code int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.responded:
	case w.reporting:
		_ = json.NewEncoder(w.conn).Encode(line{Code: code, Header: w.header})
		_ = http.NewResponseController(w.conn).Flush()
	default:
		maps.Copy(w.conn.Header(), w.header)
		w.conn.WriteHeader(code)
	}
	w.responded = true
}

func (w *writer) Write(p []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return w.conn.Write(p)
}

// Unwrap lets http.ResponseController set the deadlines of the connection.
func (w *writer) Unwrap() http.ResponseWriter { return w.conn }
