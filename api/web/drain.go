// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import (
	"bytes"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// drainedByServer is how much of an unread body net/http discards on a connection that stays open.
	drainedByServer = 256 << 10
	// maxDrainBytes and maxDrainTime limit the rest of a body that is discarded after a refusal.
	maxDrainBytes = 256 << 20
	maxDrainTime  = 30 * time.Second
	// drainTimeout is the time in which the client must send each drainStep bytes.
	drainTimeout = 5 * time.Second
	drainStep    = 8 << 10
)

// withDrainedBody makes a refusal readable for a client that is still sending its request. With an
// unread body, net/http resets the HTTP/1 connection or the HTTP/2 stream. Many clients then report
// a broken pipe or a stream error instead of the status, and retry.
//
// The body is discarded after next has returned, so the request holds no memory reservation
// meanwhile. next must include the connLimiter, which then counts the connection as waiting for its
// client.
func withDrainedBody(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !mayNeedDraining(r) {
			next.ServeHTTP(w, r)
			return
		}
		body := &watchedBody{Reader: r.Body}
		r.Body = body
		refusal := &refusalWriter{ResponseWriter: w, body: body}
		next.ServeHTTP(refusal, r)
		switch {
		case refusal.status == 0:
		case r.ProtoMajor == 1:
			// A client that reads while it sends can stop at once.
			if refusal.sendBeforeDraining() == nil {
				drain(w, body)
			}
		default:
			// An HTTP/2 response ends only with the handler. A client that saw the status earlier
			// would stop sending, and then wait for the draining to time out.
			drain(w, body)
			_ = refusal.send() // An error means that the client has left.
		}
	})
}

// mayNeedDraining reports whether the client of r could miss a response that ignores the body.
func mayNeedDraining(r *http.Request) bool {
	switch {
	case r.ContentLength == 0:
		return false
	case r.ProtoMajor == 1:
		isSmall := r.ContentLength > 0 && r.ContentLength <= drainedByServer
		return !isSmall || r.Close
	default: // A gRPC client expects early responses, and may keep its side of a stream open.
		return !strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc")
	}
}

// drain discards body until it ends or a limit is reached.
func drain(w http.ResponseWriter, body io.Reader) {
	conn := http.NewResponseController(w)
	end := time.Now().Add(maxDrainTime)
	for range maxDrainBytes / drainStep {
		timeout := min(drainTimeout, time.Until(end))
		if err := conn.SetReadDeadline(time.Now().Add(timeout)); err != nil {
			return
		}
		if _, err := io.CopyN(io.Discard, body, drainStep); err != nil {
			return
		}
	}
}

// watchedBody records whether a request body has ended. Only the HTTP server closes the body.
type watchedBody struct {
	io.Reader
	ended atomic.Bool
}

func (b *watchedBody) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	if err != nil {
		b.ended.Store(true)
	}
	return n, err
}

func (*watchedBody) Close() error { return nil }

// refusalWriter holds back an error or redirect that is written before the request body has ended,
// in order to send it with a Content-Length. Without that header, an HTTP/1 client would see the end
// of the response only after the draining.
type refusalWriter struct {
	http.ResponseWriter
	body   *watchedBody
	passed bool // whether the response is passed on instead
	status int  // status of the held response, or 0
	text   bytes.Buffer
}

func (w *refusalWriter) WriteHeader(status int) {
	switch {
	case w.status != 0:
	case !w.passed && status >= http.StatusMultipleChoices && !w.body.ended.Load():
		w.status = status
	default:
		w.passed = true
		w.ResponseWriter.WriteHeader(status)
	}
}

func (w *refusalWriter) Write(p []byte) (int, error) {
	if w.status != 0 {
		return w.text.Write(p)
	}
	w.passed = true
	return w.ResponseWriter.Write(p)
}

func (w *refusalWriter) Flush() {
	if w.status == 0 {
		w.passed = true
		_ = http.NewResponseController(w.ResponseWriter).Flush() // The next Write returns the same error.
	}
}

// Unwrap gives http.ResponseController access to the underlying writer.
func (w *refusalWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// send writes the held response.
func (w *refusalWriter) send() error {
	w.Header().Set("Content-Length", strconv.Itoa(w.text.Len()))
	w.ResponseWriter.WriteHeader(w.status)
	_, err := w.text.WriteTo(w.ResponseWriter)
	return err
}

// sendBeforeDraining sends the held response to an HTTP/1 client. It announces the end of the
// connection, because the draining may stop in the middle of the body.
func (w *refusalWriter) sendBeforeDraining() error {
	conn := http.NewResponseController(w.ResponseWriter)
	if err := conn.EnableFullDuplex(); err != nil {
		return err
	}
	w.Header().Set("Connection", "close")
	if err := w.send(); err != nil {
		return err
	}
	return conn.Flush()
}
